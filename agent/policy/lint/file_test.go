package lint

import (
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
)

func mustRead(t *testing.T, text string) *File {
	t.Helper()
	file, err := Read([]byte("version: 1\n"+text), effect.FederationLayer, nil)
	if err != nil {
		t.Fatalf("read\n%s\ngot %v", text, err)
	}
	return file
}

func TestRead_ReportsLineOfInvalidCondition(t *testing.T) {
	for when, of := range map[string]effect.Layer{
		"args.amount >":       effect.FederationLayer,
		"arg.amount > 1":      effect.RegionLayer,
		"tool":                effect.PersonLayer,
		"context.user == 'a'": effect.ProjectLayer,
		"size(earlier) > 0":   effect.ProjectLayer,
	} {
		text := "version: 1\nrules:\n- {name: a, deny: {tool: a}}\n- name: b\n  deny: {tool: b}\n  when: " + when
		_, err := Read([]byte(text), of, settings.DefaultPolicy())
		if want := "line 6, column 9: rules[1].when: "; !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("read %q for a %s: got %v, want %q", when, of, err, want)
		}
	}
}

func TestYAML_RoundTrips(t *testing.T) {
	file := mustRead(t, `extends: default
labels: {"1": ["!a", "*.sql", "true", "a, b", "~"]}
budget: {usd_per_day: 2.5}
tools: {"*": {}, "<<": {keep: ["null"]}}
rules:
  - {name: a, ask: {who: "team:a", tool: "*"}, when: "!has(args.a) ||\n  args.a == ': #😀'", within: 5m}
  - {name: b, deny: {tool: b}, above: {sum: a, limit: 0.000001, per: day}, audit: true}`)

	text, err := YAML(file.Constitution.Canonical())
	if err != nil {
		t.Fatal(err)
	}
	if again, err := constitution.Parse(text); err != nil || again.Digest() != file.Constitution.Digest() {
		t.Errorf("parsed what is shown: got error %v, want the same constitution:\n%.1000s", err, text)
	}
}
