package shell_test

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/paths"
	"github.com/bizra/bizra/guard/shell"
)

// traceCommands follows a script and returns the commands that it runs, one a line. "say" prints its operands.
func traceCommands(script string) string {
	var ran []string
	run := func(s *shell.Shell, words []string, in string) string {
		if s.Quiet { // reads a PowerShell script as Bash
			return ""
		}

		switch words[0] {
		case "say":
			return strings.Join(words[1:], " ") + "\n"
		case "in":
			ran = append(ran, "in "+mark.Readable(strings.TrimSpace(in)))
			return in
		}
		ran = append(ran, mark.Readable(strings.Join(words, "|")))
		return ""
	}

	s := shell.New(paths.New("/home/ada", "/home/ada/shop"), "/home/ada/shop", run, nil)
	s.OnWindows = true // otherwise a PowerShell script would be traced twice
	s.Script(script, "")
	s.Exit()
	return strings.Join(ran, "\n")
}

func TestScript(t *testing.T) {
	for script, want := range map[string]string{
		`a b 'c d' "e f"`:     "a|b|c d|e f",
		`x=1; a $x "$x" '$x'`: "a|1|1|$x",
		`x='b c'; a $x "$x"`:  "a|b|c|b c",
		`a ~ ~/b "~" $HOME`:   "a|/home/ada|/home/ada/b|~|/home/ada",
		`a {b,c}d {1..3}`:     "a|bd|cd|1|2|3",
		`r$'\155' x`:          "rm|x",
		`a ${x:-b} ${HOME%/*} ${HOME##*/} ${HOME:0:1}`: "a|b|/home|ada|/",
		`a ${${HOME%/*}#/} ${${:-build}/build/$HOME}`:  "a|home|/home/ada", // zsh
		`a $unset`:             "a|$unset",
		`a $(say b c)`:         "a|b|c",
		`say b | in`:           "in b",
		"in <<E\nb $HOME\nE":   "in b /home/ada",
		`in <<< b`:             "in b",
		`say b > f; in < f`:    "in b",
		`in < <(say b)`:        "in b",
		`f() { a "$1"; }; f b`: "a|b",
		`x=(a b c); "${x[@]}"; a ${x[1]} ${#x[@]}`:   "a|b|c\na|b|…",
		`for i in b c; do a $i; done`:                "a|b\na|c",
		`if t; then a; else b; fi`:                   "t\na\nb",
		`t && a || b`:                                "t\na\nb",
		`case x in y) a;; *) b;; esac`:               "a\nb",
		`(cd x); a $PWD`:                             "cd|x\na|/home/ada/shop",
		`set -- a b; a`:                              "set|--|a|b\na",
		`a ; ) b`:                                    "a\nb",
		`Remove-Item C:\a\b -Force | b`:              "Remove-Item|C:/a/b|-Force\nb",
		`$x = "a"; Write-Output $x "$x b" $env:HOME`: "Write-Output|a|a b|/home/ada",
	} {
		if got := traceCommands(script); got != want {
			t.Errorf("%s\ngot  %q\nwant %q", script, got, want)
		}
	}
}

// TestScript_ReportsUnknownCodeBeyondLimits checks that a script beyond the limits is reported and not ignored.
func TestScript_ReportsUnknownCodeBeyondLimits(t *testing.T) {
	for name, script := range map[string]string{
		"nesting":      strings.Repeat("(", 50_000),
		"length":       "a " + strings.Repeat("b", shell.ScriptBytesMax),
		"steps":        "f() { a; f; a; f; }; f",
		"alternatives": "a {1,2}{1,2}{1,2}{1,2}{1,2}{1,2}{1,2}",
	} {
		s := shell.New(paths.New("/home/ada", "/home/ada/shop"), "/home/ada/shop", func(*shell.Shell, []string, string) string { return "" }, nil)
		s.Script(script, "")
		if len(s.Findings) != 1 || s.Findings[0].Effect != (effect.Effect{Does: "run", What: "code", Where: "unknown", Whole: true}) {
			t.Errorf("%s: found %v, want one effect: run all unseen code", name, s.Findings)
		}
	}
}
