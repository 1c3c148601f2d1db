package daemon

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unicode"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"github.com/bizra/bizra/internal/flagvalue"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/node/datadir"
)

const (
	settingsPrefix   = "BIZRA_NODE_" // of environment variables
	settingsBytesMax = 1 << 20
	faultsMax        = 20 // in one error
)

// setting is an option of `bizra node` with its value, from the command line, the environment or a file.
type setting struct {
	name   string
	values []string // several only for a repeatable option
	source string   // for error messages, such as "node.yaml:3"
	fault  error    // why its line in a file is malformed, or nil
}

// isSetting reports whether the environment or a file can set an option.
func isSetting(f *pflag.Flag) bool { return !f.Hidden && f.Name != "config" }

func envVariableName(option string) string {
	return settingsPrefix + strings.ToUpper(strings.ReplaceAll(option, "-", "_"))
}

// explicitSettings returns the options that were set.
func (o *Options) explicitSettings() (list []setting) {
	o.flags.VisitAll(func(f *pflag.Flag) { // Visit misses a flag that another set has parsed
		if many, ok := f.Value.(pflag.SliceValue); ok && f.Changed {
			list = append(list, setting{name: f.Name, values: many.GetSlice()})
		} else if f.Changed {
			list = append(list, setting{name: f.Name, values: []string{f.Value.String()}})
		}
	})
	return list
}

// settingsOfEnvironment returns the options in environment variables. The values of a repeatable option are separated
// by commas or spaces.
func settingsOfEnvironment(getenv func(string) string) []setting {
	var list []setting
	NewOptions().flags.VisitAll(func(f *pflag.Flag) {
		text := getenv(envVariableName(f.Name))
		if text == "" || !isSetting(f) {
			return
		}
		s := setting{name: f.Name, values: []string{text}, source: envVariableName(f.Name)}
		if _, ok := f.Value.(pflag.SliceValue); ok {
			s.values = strings.FieldsFunc(text, func(r rune) bool { return r == ',' || unicode.IsSpace(r) })
		}
		list = append(list, s)
	})

	return list
}

// warnUnknownVariables warns about environment variables that look like options but are unknown. This is no error,
// because Kubernetes creates such variables for a service named bizra-node.
func (o *Options) warnUnknownVariables(environment []string) {
	for _, line := range environment {
		variable, _, _ := strings.Cut(line, "=")
		name, ours := strings.CutPrefix(variable, settingsPrefix)
		if !ours {
			continue
		}
		option := strings.ToLower(strings.ReplaceAll(name, "_", "-"))
		if f := o.flags.Lookup(option); f == nil || !isSetting(f) {
			o.Note("bizra: ignoring %s: `bizra node` has no such flag%s",
				variable, suggestOptions(o.flags, option))
		}
	}
}

// parseSettings reads a YAML file with one option a line. A setting whose line is malformed has a fault.
func parseSettings(path string, data []byte) ([]setting, error) {
	var document, more yaml.Node
	decoder := yaml.NewDecoder(bytes.NewReader(data))
	if err := decoder.Decode(&document); err != nil && !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	if err := decoder.Decode(&more); !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("%s: multiple YAML documents are not supported: remove the --- line", path)
	}
	if len(document.Content) == 0 {
		return nil, nil // empty, or only comments
	}

	top := document.Content[0]
	if top.Kind != yaml.MappingNode {
		return nil, fmt.Errorf(
			"%s:%d: expected a `bizra node` flag and its value on each line, such as `min-free: 512`",
			path, top.Line)
	}

	var list []setting
	isSet := map[string]bool{}
	for i := 0; i+1 < len(top.Content); i += 2 {
		s := setting{name: top.Content[i].Value, source: fmt.Sprintf("%s:%d", path, top.Content[i].Line)}

		var err error
		if isSet[s.name] {
			s.fault = fmt.Errorf("%s: %s is set more than once: combine its values into one list", s.source, s.name)
		} else if s.values, err = valuesOf(top.Content[i+1]); err != nil {
			s.fault = fmt.Errorf("%s: %s: %w", s.source, s.name, err)
		}
		isSet[s.name] = true
		list = append(list, s)
	}

	return list, nil
}

func valuesOf(n *yaml.Node) ([]string, error) {
	items := []*yaml.Node{n}
	if n.Kind == yaml.SequenceNode {
		items = n.Content
	}

	values := make([]string, 0, len(items))
	for _, item := range items {
		if item.Kind != yaml.ScalarNode || item.Tag == "!!null" {
			return nil, errors.New("expected a value or a list of values")
		}
		values = append(values, item.Value)
	}

	return values, nil
}

// applyTo sets the option, unless an earlier source has set it.
func (s setting) applyTo(flags *pflag.FlagSet) error {
	f := flags.Lookup(s.name)
	accepted := f != nil && (isSetting(f) || s.source == "")
	if !accepted {
		return fmt.Errorf("%s: unknown flag %q%s; see `bizra node --help`",
			s.source, s.name, suggestOptions(flags, s.name))
	}
	if f.Changed {
		return nil
	}

	var err error
	if s.values, err = flagvalue.Clean(s.name, s.values); err != nil {
		return err
	}
	if many, ok := f.Value.(pflag.SliceValue); ok {
		f.Changed = true
		return many.Replace(s.values)
	}
	if len(s.values) != 1 {
		return fmt.Errorf("%s: %s accepts one value, got %d", s.source, s.name, len(s.values))
	}
	if err := flags.Set(s.name, s.values[0]); err != nil {
		want := "an integer"
		switch f.Value.Type() {
		case "bool":
			want = "true or false"
		case "duration":
			want = "a duration such as 10s"
		}
		return fmt.Errorf("%s: invalid %s %q: must be %s", s.source, s.name, s.values[0], want)
	}

	return nil
}

// suggestOptions suggests the options that begin with a name, or differ from it in two letters at most.
func suggestOptions(flags *pflag.FlagSet, name string) string {
	var near []string
	name = strings.ToLower(name)
	flags.VisitAll(func(f *pflag.Flag) {
		if isSetting(f) && (strings.HasPrefix(f.Name, name) || format.IsTypo(name, f.Name)) {
			near = append(near, f.Name)
		}
	})

	if len(near) == 0 {
		return ""
	}
	return "; did you mean " + strings.Join(near, " or ") + "?"
}

// check looks for mistakes in this setting, and returns an error with its source.
func (s setting) check() error {
	if s.fault != nil {
		return s.fault
	}

	c := NewOptions()
	c.partial = true
	if err := s.applyTo(c.flags); err != nil {
		return err
	}

	switch s.name {
	case "tls-cert", "tls-key",
		"oidc-issuer", "oidc-client", "oidc-secret", "oidc-cookie-secret",
		"oidc-trust-email", "oidc-role", "oidc-callback",
		"approval-webhook", "approval-webhook-secret",
		"embeddings", "embeddings-model", "embeddings-key":
		return nil // these depend on each other, so they are checked together later
	case "http":
		s = setting{name: "insecure-http", values: []string{"true"}, source: s.source} // TLS is set in another line
		if err := s.applyTo(c.flags); err != nil {
			return err
		}
	}

	if err := c.Check(); err != nil {
		if len(s.values) == 1 && strings.Contains(s.values[0], ",") {
			return fmt.Errorf("%s: %w; write multiple values as a list: [A, B]", s.source, err)
		}
		return fmt.Errorf("%s: %w", s.source, err)
	}

	return nil
}

// Check looks for mistakes in options from a file.
func (o *Options) Check() error {
	cfg, err := o.Config()
	if err != nil {
		return errors.New(err.Error()) // without the mark of package usage: the mistake is not in the command line
	}
	if err := cfg.Keep.CheckArchive(cfg.Archive); err != nil && mayVote(&cfg) && !o.partial {
		return err
	}
	return nil
}

// Resolve returns new options: those that were set, those in the environment, and those in the file of the option
// config. The first source that sets an option wins. The error lists the first [faultsMax] mistakes.
func (o *Options) Resolve() (*Options, error) {
	resolved := NewOptions()
	resolved.Note = o.Note
	var faults []error
	all := slices.Concat(o.explicitSettings(), settingsOfEnvironment(os.Getenv))
	o.warnUnknownVariables(os.Environ())
	if o.flags.Changed("config") {
		text, err := readOptionFile(o.file, settingsBytesMax, "configuration file",
			"generate one with `bizra node --print-config`")
		if err != nil {
			return nil, err
		}
		inFile, err := parseSettings(o.file, text)
		all = append(all, inFile...)
		if err != nil {
			faults = append(faults, err)
		}
	}

	for _, s := range all {
		var err error
		if s.source != "" {
			err = s.check()
		}
		if err == nil {
			err = s.applyTo(resolved.flags)
		}
		if err == nil {
			continue
		}

		if len(faults) == faultsMax {
			return resolved, fmt.Errorf("%w (further errors are not shown)", errors.Join(faults...))
		}
		faults = append(faults, err)
	}

	return resolved, errors.Join(faults...)
}

// ReadDataDir returns the data directory that a configuration file sets.
func ReadDataDir(file string) (string, error) {
	given := NewOptions()
	_ = given.flags.Set("config", file) // any text is valid
	resolved, err := given.Resolve()
	if err != nil {
		return "", err
	}
	return filepath.Clean(cmp.Or(resolved.dataDir, datadir.PackagedDir)), nil
}

// Example returns a configuration file with all options. All except the data directory are comments.
func Example() string {
	var b strings.Builder
	b.WriteString("# Configuration file for `bizra node --config FILE`. " +
		"Flags and BIZRA_NODE_… environment variables override it.\n# Validate it with `bizra node --check-config " +
		"--config FILE`. SIGHUP reloads `log-level` and `oidc-role`; " +
		"other changes require a restart.\n")
	NewOptions().flags.VisitAll(func(f *pflag.Flag) {
		if !isSetting(f) {
			return
		}

		_, about := pflag.UnquoteUsage(f)
		value := f.DefValue
		if f.Value.Type() == "string" && value == "" {
			value = `""`
		}
		if f.Name == "data-dir" {
			fmt.Fprintf(&b, "\n# %s\ndata-dir: /var/lib/bizra\n", about)
			return
		}
		fmt.Fprintf(&b, "\n# %s\n#%s: %s\n", about, f.Name, value)
	})

	return b.String()
}
