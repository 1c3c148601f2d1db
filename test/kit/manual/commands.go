package manual

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Commands describes a command and all commands below it, each with its help, examples and options.
func Commands(c *cobra.Command) string {
	var b strings.Builder
	level := "##"
	if c.HasParent() && c.Parent().HasParent() {
		level = "###"
	}

	fmt.Fprintf(&b, "\n%s %s\n\n", level, c.CommandPath())
	fmt.Fprintf(&b, "```text\n%s\n```\n\n", usageLine(c))
	b.WriteString(helpText(cmp.Or(c.Long, c.Short+".")))
	if c.Example != "" {
		fmt.Fprintf(&b, "\n```sh%s\n```\n", strings.ReplaceAll("\n"+c.Example, "\n  ", "\n"))
	}
	if c.HasAvailableLocalFlags() {
		b.WriteString("\n" + optionsTable(c.LocalFlags()))
	}

	for _, sub := range c.Commands() {
		if !sub.Hidden {
			b.WriteString(Commands(sub))
		}
	}
	return b.String()
}

// usageLine returns a command with its arguments.
func usageLine(c *cobra.Command) string {
	usage := strings.TrimSuffix(c.UseLine(), " [flags]")
	if c.HasAvailableSubCommands() && usage == c.CommandPath() {
		return usage + " [COMMAND]"
	}
	return usage
}

// helpText converts help to Markdown. Indented lines are tables or samples, so they keep their layout.
func helpText(help string) string {
	runs := regexp.MustCompile(`(?m)(^[ \t].*\n)+|(^\S.*\n)+`)
	blocks := runs.FindAllString(help+"\n", -1)
	for i, block := range blocks {
		if block[0] == ' ' || block[0] == '\t' {
			blocks[i] = "```text\n" + block + "```\n"
		} else {
			blocks[i] = escape(block)
		}
	}
	return strings.Join(blocks, "\n")
}

// optionsTable returns a table of the options that --help shows.
func optionsTable(flags *pflag.FlagSet) string {
	table := Header("option", "meaning")
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Hidden {
			return
		}

		value, meaning := pflag.UnquoteUsage(f)
		option := strings.TrimSpace("--" + f.Name + " " + value)
		if f.Shorthand != "" {
			option = "-" + f.Shorthand + ", " + option
		}
		if !slices.Contains([]string{"", "0", "0s", "false", "[]"}, f.DefValue) {
			meaning += " (default: `" + f.DefValue + "`)"
		}
		table += Row("`"+option+"`", meaning)
	})
	return table
}
