package describe_test

import (
	"testing"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/sdk/wire/describe"
	"github.com/bizra/bizra/test/kit/check"
)

func TestEffect(t *testing.T) {
	for _, c := range []struct {
		effect   effect.Effect
		does, to string
	}{
		{effect.Effect{Does: "run", What: "code", Where: "project"}, "runs project code", "run project code"},
		{
			effect.Effect{Does: "run", What: "code", Where: "remote", Whole: true},
			"runs code from the internet",
			"run code from the internet",
		},
		{effect.Effect{Does: "write", What: "files", Where: "project"}, "changes files", "change files"},
		{
			effect.Effect{Does: "delete", What: "edits", Where: "project", Whole: true, Lost: true},
			"deletes uncommitted work",
			"delete uncommitted work permanently",
		},
		{
			effect.Effect{Does: "delete", What: "data", Where: "remote", Whole: true, Lost: true, Labels: "production"},
			"deletes all data",
			"delete all data in production permanently",
		},
		{
			effect.Effect{Does: "delete", What: "personal", Where: "home", Whole: true},
			"deletes all personal files in the home directory",
			"delete all personal files in the home directory",
		},
		{effect.Effect{Does: "send", What: "secret", Where: "remote"}, "sends secrets", "send secrets"},
		{effect.Effect{Does: "write", What: "code", Where: "remote", Whole: true}, "deploys code", "deploy code"},
	} {
		check.Equal(t, describe.Effect(c.effect), c.does)
		check.Equal(t, describe.EffectInfinitive(c.effect), c.to)
	}
}
