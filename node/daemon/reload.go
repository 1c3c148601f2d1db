package daemon

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/storage/userfile"
)

// Reload reads the options again, applies the level of the log and the roles of people, and notes the result.
func (d *Daemon) Reload() {
	err := d.reloadOptions()
	d.Node.SetReloadFailed(err != nil)
	if err != nil {
		d.given.Note("bizra: failed to reload the configuration: %v", err)
		return
	}
	d.given.Note("bizra: reloaded the configuration")
}

// reloadOptions reads the configuration again. A mistake in it must not keep access that the operator has taken back,
// so the node then keeps only the rules that are still written down.
func (d *Daemon) reloadOptions() error {
	now, err := d.given.Resolve()
	if err == nil {
		_, err = now.Config()
	}
	if err != nil {
		d.setRules(d.valid, d.stillConfiguredFunc())
		return err
	}

	d.setRules(now, func(string) bool { return true })
	d.valid = now
	d.level.Set(now.logLevel())
	applied := []string{"log-level"}
	if d.control != nil {
		applied = append(applied, "oidc-role")
	}

	now.flags.VisitAll(func(f *pflag.Flag) {
		switch {
		case slices.Contains(applied, f.Name) || f.Value.String() == d.started.optionValue(f.Name):
		case f.Name == "open-http" || strings.HasPrefix(f.Name, "oidc-"):
			// Others may still get in.
			err = errors.Join(err, fmt.Errorf("restart the node to change %s", f.Name))
		default:
			d.given.Note("bizra: restart the node to change %s", f.Name)
		}
	})

	return err
}

// setRules keeps the rules of the options for which keep returns true, and ends all others. It skips mistakes, which
// the caller reports.
func (d *Daemon) setRules(o *Options, keep func(value string) bool) {
	if d.control == nil {
		return
	}

	same := func(name string) bool {
		return o.optionValue(name) == d.started.optionValue(name) && keep(o.optionValue(name))
	}
	var rules []auth.Rule
	for _, text := range o.oidcRole {
		if rule, err := auth.ParseRule(text); err == nil && keep(text) && same("oidc-issuer") && same("oidc-client") {
			rules = append(rules, rule)
		}
	}

	d.control.SetRules(rules)
}

// stillConfiguredFunc returns a function that reports whether a value is on the command line, in the environment, or in
// the configuration file outside a comment. It searches the text, because the file may not be valid YAML.
func (d *Daemon) stillConfiguredFunc() func(value string) bool {
	var file []byte
	if path := d.given.file; path != "" {
		// A file that cannot be read has no values.
		file, _ = userfile.Read(path, settingsBytesMax, "configuration file", "")
	}
	file = regexp.MustCompile(`(?m)(^|[ \t])#.*$`).ReplaceAll(file, nil)
	others := slices.Concat(d.given.explicitSettings(), settingsOfEnvironment(os.Getenv))
	return func(value string) bool {
		// This fails only if value is not UTF-8.
		inFile, _ := regexp.Match(`(?m)(^|[\s,:\["'])`+regexp.QuoteMeta(value)+`[ \t\r]*($|[,\]"'])`, file)
		return inFile || slices.ContainsFunc(others, func(s setting) bool { return slices.Contains(s.values, value) })
	}
}
