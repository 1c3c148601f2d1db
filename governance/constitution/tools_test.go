package constitution_test

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/market"
)

func TestTools_ParseResource(t *testing.T) {
	parse := func(resource string) (*constitution.Constitution, error) {
		return constitution.Parse([]byte("version: 4\nextends: default\ntools: {train: {resource: " + resource + "}}"))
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
