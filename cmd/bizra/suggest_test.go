package main

import (
	"cmp"
	"strings"
	"testing"

	"github.com/bizra/bizra/cmd/bizra/internal/root"
	"github.com/bizra/bizra/cmd/bizra/internal/suggest"
	"github.com/bizra/bizra/test/kit/check"
)

func TestSuggest_AdvisesOnGuessesAndLookalikes(t *testing.T) {
	tree := newRootCommand()
	for names, advice := range suggest.HintsForMissingCommands() {
		for name := range strings.SplitSeq(names, "|") {
			var out strings.Builder
			if code := run(t.Context(), strings.Fields(name), nil, &out, &out); code != root.ExitUsage || !strings.Contains(out.String(), advice) {
				t.Errorf("bizra %s: exit code %d, want the advice %q in %s", name, code, advice, out.String())
			}
		}
	}

	for path, other := range suggest.Lookalikes() {
		if c, _, _ := tree.Find(strings.Fields(path)); c.CommandPath() != "bizra "+path || !strings.Contains(c.Long, other) {
			t.Errorf("the help of bizra %s does not say %q", path, other)
		}
	}
}

func TestComplete_AddsFlagsThatSelectNodeAndKeys(t *testing.T) {
	const (
		step   = "session step s1 --node http://a:1,http://b:1 --key a;b.key"
		invite = "invite voter --context acme/eu --operator-key o.key"
	)
	for _, c := range []struct{ given, message, want string }{
		{step, "run `bizra approve 12`", "run `bizra approve 12 --node http://a:1,http://b:1`"},
		{step, "run `bizra bundle 7`.", "run `bizra bundle 7 --node http://a:1,http://b:1 --key 'a;b.key'`."},
		{invite, "`bizra access accept x`", "`bizra access accept x --context acme/eu --operator-key o.key`"},
		{"log --token secret", "`bizra agent list`", "`bizra agent list --token TOKEN`"},
		{"log", "`bizra agent list`", ""},
		{step, "run `bizra status` on the leader", ""},
		{step, "`bizra keygen --out a.key` or `bizra login CODE`", ""},
		{step, "`bizra bundle 7 --backup DIR` or `bizra status --node URL`", ""},
		{"login CODE --context bob", "ask for `bizra invite reader`", ""},
	} {
		cmd, flags, err := newRootCommand().Find(strings.Fields(c.given))
		check.NoError(t, err)
		check.NoError(t, cmd.ParseFlags(flags))

		if got, want := suggest.Complete(cmd, c.message), cmp.Or(c.want, c.message); got != want {
			t.Errorf("after `bizra %s`: got %q, want %q", c.given, got, want)
		}
	}
}
