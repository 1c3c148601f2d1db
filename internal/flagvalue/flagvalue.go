// Package flagvalue cleans the values of flags and arguments as people type and paste them. It expands ~/ in paths,
// which a shell leaves alone in --flag=~/x, and trims the white space around addresses, tokens, keys and digests.
//
// A flag has the same meaning in every command, so its name decides. Free text is never changed.
package flagvalue

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/bizra/bizra/internal/userhome"
)

// IsPath reports whether the value of a flag can be a path.
func IsPath(flag string) bool {
	switch flag {
	case "approval-webhook-secret", "approver-key", "archive", "backup", "cases", "config", "constitution", "context",
		"cosigner", "cpu-profile", "data-dir", "dir", "embeddings-key", "federation", "join", "key", "login-key",
		"match", "new-keys", "oidc-cookie-secret", "oidc-secret", "operator-key", "out", "progress-dir", "project",
		"proof", "public", "scratch", "team", "tls-cert", "tls-key":
		return true
	case "add", "csv", "data", "html", "profile", "replay", "scenario", "trace": // of bizra-sim
		return true
	}
	return false
}

// isPasted reports whether people usually copy the value of a flag from somewhere else.
func isPasted(flag string) bool {
	switch flag {
	case "add-operator", "address", "announce", "approval-webhook", "call", "embeddings", "hash", "holder", "http",
		"join", "listen", "node", "oidc-callback", "oidc-client", "oidc-issuer", "otlp-logs", "otlp-traces", "parent",
		"pin", "public-key", "recovery-key", "remove-operator", "successor", "team", "token", "url", "witness":
		return true
	}
	return false
}

// Clean returns the values of a flag after cleaning them.
func Clean(flag string, values []string) ([]string, error) {
	values = slices.Clone(values)
	if err := cleanEach(values, isPasted(flag), IsPath(flag)); err != nil {
		return nil, fmt.Errorf("--%s: %w", flag, err)
	}
	return values, nil
}

// CleanCommandLine cleans the parsed flags of a command, and its arguments in place. The placeholder after the name in
// its usage line, as in "apply FILE", says what the arguments are.
func CleanCommandLine(usageLine string, flags *pflag.FlagSet, args []string) (err error) {
	flags.Visit(func(f *pflag.Flag) { err = errors.Join(err, cleanFlag(f)) })

	placeholder := regexp.MustCompile(`^\S+ \[?([A-Z|]*)`).FindStringSubmatch(usageLine + " ")[1]
	hasKind := func(kinds ...string) bool {
		return slices.ContainsFunc(strings.Split(placeholder, "|"), func(kind string) bool {
			return slices.Contains(kinds, kind)
		})
	}
	return errors.Join(err, cleanEach(args, hasKind("ID", "DIGEST"), hasKind("FILE", "DIR", "BUNDLE", "LAKE")))
}

func cleanFlag(f *pflag.Flag) error {
	if list, isList := f.Value.(pflag.SliceValue); isList {
		values, err := Clean(f.Name, list.GetSlice())
		if err != nil {
			return err
		}
		return list.Replace(values)
	}

	values, err := Clean(f.Name, []string{f.Value.String()})
	if err != nil || values[0] == f.Value.String() {
		return err
	}
	return f.Value.Set(values[0])
}

func cleanEach(values []string, trim, resolve bool) (err error) {
	for i := range values {
		if trim {
			values[i] = strings.TrimSpace(values[i])
		}
		if !resolve {
			continue
		}
		if values[i], err = userhome.ResolvePath(values[i]); err != nil {
			return err
		}
	}
	return nil
}
