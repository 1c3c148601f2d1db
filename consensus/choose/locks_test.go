package choose

import (
	"slices"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/checkpoint"
	"github.com/bizra/bizra/internal/testfed"
)

// TestDishonestReportHidesNothing: a region reports thousands of real and invented checkpoints. The command must stay short,
// and must still contain the locks of honest regions.
func TestDishonestReportHidesNothing(t *testing.T) {
	fed := testfed.New(4, 1)
	names := testfed.RegionNames(4)
	note := func(origin, signer string, size int64, root byte) []byte {
		signed, err := checkpoint.Sign(&checkpoint.Checkpoint{Origin: fed.Document.Origin(origin), Size: size, Root: [32]byte{root}, Document: 1, DocumentDigest: fed.Document.Digest()}, fed.LogKeys[signer])
		if err != nil {
			t.Fatal(err)
		}
		return signed
	}
	liar, honest := names[0], names[1]
	var flood [][]byte
	for size := range int64(1000) {
		flood = append(flood, note(liar, liar, 100+size, 2), note(honest, liar, 100+size, 2))
	}
	bound, older, newer := note(liar, liar, 50, 1), note(honest, honest, 7, 1), note(honest, honest, 9, 1)
	list := selectLocks(fed.Document, [][][]byte{flood, {older, bound}, {newer}}, func(c *checkpoint.Checkpoint) bool { return c.Root[0] == 1 && c.Size < 50 })
	has := func(want []byte) bool {
		return slices.ContainsFunc(list, func(note []byte) bool { return string(note) == string(want) })
	}
	if len(list) != fsm.LocksTakenMax+1 || !has(bound) || !has(newer) || has(older) {
		t.Errorf("%d checkpoints are taken over, with what an honest region is bound to: %v. Of an honest origin the newest: %v, an older one: %v", len(list), has(bound), has(newer), has(older))
	}
}

// TestStepInVain: a refused step is not proposed again at once, because it may contain a document of a megabyte.
func TestStepInVain(t *testing.T) {
	c, adopt := &Driver{}, &fsm.DocumentStep{Step: fsm.StepAdopt, Version: 2, Round: 1}
	if c.repeatsLast(adopt) {
		t.Error("the first attempt counts as one in vain")
	}
	c.lastStep = stepName(adopt)
	if c.repeatsLast(&fsm.DocumentStep{Step: fsm.StepAdopt, Version: 3, Round: 1}) || !c.repeatsLast(adopt) || c.repeatsLast(adopt) {
		t.Error("want one pause before the same step, and none before another")
	}
}
