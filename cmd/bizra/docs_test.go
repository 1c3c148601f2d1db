package main

import (
	"fmt"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/test/kit/manual"
)

const reference = "../../docs/reference/"

// TestHelpDocument compares the output of --help with a golden file, for every command. `make docs` builds the command
// reference from that file.
func TestHelpDocument(t *testing.T) {
	useEmptyHome(t)
	cobra.EnableCommandSorting = false // as in main
	t.Cleanup(func() { cobra.EnableCommandSorting = true })

	var pages strings.Builder
	for todo := []*cobra.Command{newRootCommand()}; len(todo) > 0; todo = slices.Concat(todo[0].Commands(), todo[1:]) {
		words := strings.Fields(todo[0].CommandPath() + " --help")
		fmt.Fprintf(&pages, "$ %s\n%s\n", strings.Join(words, " "), mustRun(t, "", words[1:]...))
	}
	manual.CheckFile(t, "testdata/help.txt", pages.String())
}

// TestDocs_ExplainEveryHookSetting checks that the reference has every field of hook.json.
func TestDocs_ExplainEveryHookSetting(t *testing.T) {
	page := manual.Read(t, reference+"configuration.md")
	for _, field := range reflect.VisibleFields(reflect.TypeFor[settings.Config]()) {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		if name != "" && name != "-" && !strings.Contains(page, "`"+name+"`") {
			t.Errorf("configuration.md does not explain the field %s of hook.json", name)
		}
	}
}

// TestHelp_HasNoAngleBrackets checks that no help text has a word in angle brackets. A manual page would drop it as
// HTML.
func TestHelp_HasNoAngleBrackets(t *testing.T) {
	tag := regexp.MustCompile(`<[a-zA-Z][^<>]*>`)
	for todo := []*cobra.Command{newRootCommand()}; len(todo) > 0; todo = append(todo[1:], todo[0].Commands()...) {
		if c := todo[0]; tag.MatchString(c.Long) {
			t.Errorf("the help of `%s` has %s: write it in capitals", c.CommandPath(), tag.FindString(c.Long))
		}
	}
}

// TestDocs_InstallerExamplesMatchCheck compares the table in docs/design/guard.md with the verdicts of `bizra check`.
func TestDocs_InstallerExamplesMatchCheck(t *testing.T) {
	useEmptyHome(t)
	rows := regexp.MustCompile("`(curl [^`]*)` \\| (asks|stops), by rule `(.*)`").FindAllStringSubmatch(string(must(os.ReadFile("../../docs/design/guard.md"))), -1)
	for _, row := range rows {
		var out strings.Builder
		run(t.Context(), []string{"check", strings.ReplaceAll(row[1], `\|`, "|")}, nil, &out, &out)
		if want := map[string]string{"asks": "held for approval", "stops": "denied"}[row[2]] + " by rule " + row[3]; !strings.Contains(out.String(), want) {
			t.Errorf("%s: want %q in\n%s", row[1], want, out.String())
		}
	}

	if len(rows) != 3 {
		t.Errorf("%d examples were found, want 3", len(rows))
	}
}
