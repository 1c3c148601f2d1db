package amend

import (
	"testing"

	"github.com/bizra/bizra/protocol/entry"
)

// TestDriver_PausesBeforeRepeatingStep: a refused step is not proposed again at once, because it may contain a document
// of a megabyte.
func TestDriver_PausesBeforeRepeatingStep(t *testing.T) {
	c, adopt := &Driver{}, &entry.DocumentStep{Step: entry.StepAdopt, Version: 2, Round: 1}
	if c.isRepeatOfLastStep(adopt) {
		t.Error("the first attempt counts as one in vain")
	}
	c.lastStep = stepName(adopt)
	if c.isRepeatOfLastStep(&entry.DocumentStep{Step: entry.StepAdopt, Version: 3, Round: 1}) || !c.isRepeatOfLastStep(adopt) || c.isRepeatOfLastStep(adopt) {
		t.Error("want one pause before the same step, and none before another")
	}
}
