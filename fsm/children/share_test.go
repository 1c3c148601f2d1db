package children_test

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/children"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
)

// TestShare_LimitsBytesAndSignaturesOfOneRegion lets one region send as much as it can for some minutes, while another
// anchors every ten seconds.
func TestShare_LimitsBytesAndSignaturesOfOneRegion(t *testing.T) {
	const regions = 32
	minutes := int64(check.ByTier(1, 3))
	quorum := int64(federation.Quorum(regions))
	for name, tc := range map[string]struct {
		signatures int64 // that one proof may cause to be checked
		proof      func(c fsmrig.Child) *pci.Envelope
	}{
		"accepted anchors": {quorum + 1, func(c fsmrig.Child) *pci.Envelope { return c.NextAnchorProof("r000") }},
		"refused anchors":  {quorum + 1, func(c fsmrig.Child) *pci.Envelope { return c.AnchorProof("r000", nil, nil) }},
		"refused claims": {quorum + 1, func(c fsmrig.Child) *pci.Envelope {
			return c.Signer("r000").Sign(action.ChildAnchor, entry.AnchorData("a", "leaf", nil, nil), "", func(d *pci.Draft) {
				d.PolicyHash = ""
			})
		}},
		"refused adoptions": {
			65,
			func(c fsmrig.Child) *pci.Envelope {
				return c.AdoptProof("r000", &entry.Adoption{Document: []byte(`{"version":2}`)})
			},
		},
		"large refusals": {
			1, func(c fsmrig.Child) *pci.Envelope {
				return c.AnchorProof("r000", []byte(strings.Repeat("\x01", 7000)), nil)
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.Lenient))
			c := r.RegisterChild("leaf", regions)
			var entries, bytes, largest int64
			for ; r.Now <= fsmrig.Start+minutes*fsmrig.Minute; r.Now += 10_000 {
				for {
					anchored := c.Anchored["r000"]
					rec := r.Submit(tc.proof(c))[0]
					if !rec.HasEntry {
						if rec.Code != pci.RejectRateLimited || rec.Reason != children.ReasonQuota || int64(rec.Agent.Until) <= r.Now {
							t.Fatalf("the limit is reported as %+v", rec)
						}
						c.Anchored["r000"] = anchored
						break
					}

					entry, err := r.View().Ledger().Entry(rec.Index)
					if err != nil || entries > 100 {
						t.Fatalf("after %d entries: %v", entries, err)
					}

					entries++
					bytes += int64(len(entry))
					largest = max(largest, int64(len(entry)))
				}
				r.SubmitExpect(pci.Success, c.NextAnchorProof("r001"))
			}

			// The region had saved up one minute, and its last proof may exceed the share.
			bytesMax := (minutes + 1) * children.BytesPerMinute / regions
			signaturesMax := (minutes + 1) * children.SignaturesPerMinute / regions
			signatures := entries * tc.signatures
			if bytes > bytesMax+largest || signatures > signaturesMax+tc.signatures || bytes < bytesMax*9/10 && signatures < signaturesMax*9/10 {
				t.Errorf("the region got %d bytes and %d signatures, want about %d or %d",
					bytes, signatures, bytesMax, signaturesMax)
			}
			r.MustPassFsck()
		})
	}
}

func TestShare_LetsSmallChildAnchorEverySecond(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	c := r.RegisterChild("leaf", 7)
	for saved := true; saved; { // uses up what the region had saved
		saved = r.Submit(c.AnchorProof("a", nil, nil))[0].HasEntry
	}
	for range 60 {
		r.Now += 1000
		r.SubmitExpect(pci.Success, c.NextAnchorProof("a"))
	}
}

// A child of one region uses up its share, and goes on with new keys. A node charges the source permanentlyy refusal
// but RATE_LIMITED.
func TestShare_UnknownKeyIsNeverMerelyRateLimited(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.Lenient))
	c := r.RegisterChild("leaf", 1)
	bad := &entry.Adoption{Document: []byte(`{"version":2}`)}
	for r.Submit(c.AdoptProof("a", bad))[0].HasEntry {
		continue
	}
	r.MustDenyAs(children.ReasonQuota, fsmrig.WithoutEntry, c.AdoptProof("a", bad))
	c.Cosign["a"] = fsmtest.Key("stranger")
	r.MustDenyAs(children.ReasonKey, fsmrig.WithoutEntry, c.AdoptProof("a", bad))
}
