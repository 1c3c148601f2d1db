package constitution_test

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/test/kit/check"
)

func TestTools_ParseResource(t *testing.T) {
	parse := func(resource string) (*constitution.Constitution, error) {
		return constitution.Parse([]byte("version: 1\nextends: default\ntools: {train: {resource: " + resource + "}}"))
	}

	written, err := parse("{type: gpu, quantity: 2}")
	if err != nil {
		t.Fatal(err)
	}
	read, err := constitution.ParseCanonical(written.Canonical())
	if err != nil {
		t.Fatal(err)
	}
	if got := read.Tools["train"].Resource; got != (effect.Resource{Kind: market.GPU, Quantity: 2}) {
		t.Errorf("the canonical form has the resource %+v, want 2 gpus", got)
	}

	for resource, want := range map[string]string{
		"{type: tpu, quantity: 2}": "resource.type",
		`{type: "", quantity: 2}`:  "resource.type",
		"{quantity: 2}":            "resource.type",
		"{type: gpu, quantity: 0}": "resource.quantity",
		"{type: gpu}":              "resource.quantity",
		"gpu":                      "resource",
	} {
		if _, err := parse(resource); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("resource: %s gives %v, want an error about %s", resource, err, want)
		}
	}
}

func TestTools_ParseIdempotent(t *testing.T) {
	parse := func(tool string) (*constitution.Constitution, error) {
		return constitution.Parse([]byte("version: 1\nextends: default\ntools: {" + tool + "}"))
	}

	written := check.Must(parse("refund: {does: pays, idempotent: 30d}"))
	read := check.Must(constitution.ParseCanonical(written.Canonical()))
	if got, want := read.Tools.IdempotentMillis("refund"), 30*effect.Day.Millis(); got != want {
		t.Errorf("the canonical form has a window of %d ms, want %d", got, want)
	}

	for tool, want := range map[string]string{
		"refund: {does: pays, idempotent: 31d}":    "at most 30d",
		"refund: {does: pays, idempotent: true}":   "must be a duration",
		"refund: {does: pays, idempotent: 0s}":     "must be a duration",
		"refund: {keep: [id], idempotent: 1h}":     "requires does",
		`"refund*": {does: pays, idempotent: 12h}`: "exact name",
	} {
		if _, err := parse(tool); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s gives %v, want an error with %q", tool, err, want)
		}
	}
}

func TestTools_RepeatableNeedsNoNewCanonicalField(t *testing.T) {
	parse := func(declaration string) (*constitution.Constitution, error) {
		return constitution.Parse([]byte("version: 1\nextends: default\ntools: {toll: " + declaration + "}"))
	}

	canonical := check.Must(parse("{does: pays, repeatable: true, keep: [road]}")).Canonical()
	if want := `"toll":{"does":"pays","keep":["(repeatable)","road"]}`; !strings.Contains(string(canonical), want) {
		t.Errorf("the canonical form lacks %s", want)
	}
	read := check.Must(constitution.ParseCanonical(canonical))
	check.Equal(t, read.Tools["toll"], effect.Declaration{Does: "pays", Repeatable: true, Keep: []string{"road"}})

	if _, err := parse("{does: reads, repeatable: true}"); err == nil || !strings.Contains(err.Error(), "does: pays") {
		t.Errorf("a repeatable read gives %v, want an error about does", err)
	}
}
