package client

import (
	"testing"
	"time"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// settleOne settles a chain whose only pending envelope is link.
func settleOne(c *stepChain[int], link Link[int], receipt outcome.Receipt, now time.Time) StepStatus {
	c.links = []Link[int]{link}
	return c.Settle([]wire.ProofResult{{Receipt: &receipt}}, now)[0].Status
}

func TestChain_IgnoresReceiptForOtherProof(t *testing.T) {
	link := Link[int]{digest: "own"}
	other := outcome.Receipt{Digest: "other", Index: new(int64(1))}
	own := outcome.Receipt{Digest: "own", Index: new(int64(1))}

	var c stepChain[int]
	check.Equal(t, settleOne(&c, link, other, time.Time{}), Undecided)
	check.Equal(t, settleOne(&c, link, own, time.Time{}), Recorded)
}

func TestChain_GivesUpEnvelopeFarInFuture(t *testing.T) {
	link := Link[int]{digest: "own", signedAt: time.Unix(1e9, 0)}
	tooEarly := outcome.Receipt{Digest: "own", Code: pci.RejectTimestampFuture}

	var c stepChain[int]
	check.Equal(t, settleOne(&c, link, tooEarly, link.signedAt.Add(-futureMax)), Undecided)
	check.Equal(t, settleOne(&c, link, tooEarly, link.signedAt.Add(-futureMax-1)), Dead)
}

func TestChain_OldReceiptDoesNotMoveTipBack(t *testing.T) {
	c := stepChain[int]{tip: wire.Tip{Head: "tip", Index: 5}}
	accept := func(digest string, index int64) {
		receipt := outcome.Receipt{Digest: digest, Index: &index}
		receipt.Head = digest
		settleOne(&c, Link[int]{digest: digest, parent: "other"}, receipt, time.Time{})
	}

	accept("older", 4)
	check.Equal(t, c.Tip().Head, "tip")

	accept("newer", 6)
	check.Equal(t, c.Tip().Head, "newer")
}
