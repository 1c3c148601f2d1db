package fsmrig

import (
	"fmt"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/pattern"
)

// RegionData returns payload.data for region a, with these pairs of field names and values.
func RegionData(pairs ...any) map[string]any {
	d := map[string]any{"region": "a"}
	for i := 0; i < len(pairs); i += 2 {
		d[fmt.Sprint(pairs[i])] = pairs[i+1]
	}
	return d
}

// Without deletes fields from data, and returns data.
func Without(data map[string]any, names ...string) map[string]any {
	for _, n := range names {
		delete(data, n)
	}
	return data
}

// ClaimSNR returns a change of a draft that sets its snr_score.
func ClaimSNR(score float64) func(*pci.Draft) { return func(d *pci.Draft) { d.SNRScore = score } }

// OpenData returns payload.data of session.open. more has the IDs of other agents that may take steps in the session.
func OpenData(session string, more ...string) map[string]any {
	d := map[string]any{"region": "a", "session": session}
	if len(more) > 0 {
		var agents []any
		for _, m := range more {
			agents = append(agents, m)
		}
		d["agents"] = agents
	}
	return d
}

// CallData returns payload.data of a tool call with these effects. more has pairs of field names and values.
func CallData(session string, effects []effect.Effect, more ...any) map[string]any {
	return fsmtest.Transition(session, "computing", append(more, "effects", EffectsData(effects))...)
}

// EffectsData returns data.effects for effects in any order.
func EffectsData(effects []effect.Effect) []any {
	list := make([]any, 0, len(effects))
	for _, e := range effect.Normalize(effects) {
		list = append(list, e.Fields())
	}
	return list
}

// AttachmentSum returns the hash of an unsalted attachment.
func AttachmentSum(text string) [32]byte { return (&attachment.Attachment{Text: text}).Sum() }

// AttachmentDigest returns the digest of an attachment with a fixed salt.
func AttachmentDigest(t *testing.T, text string) attachment.Digest {
	t.Helper()
	d, err := (&attachment.Attachment{Salt: [32]byte{1}, Text: text}).Digest()
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// PatternData returns valid payload.data of pattern.elevate. more has pairs of field names and values to set.
func PatternData(more ...any) map[string]any {
	p := pattern.Pattern{
		Region: "a", Name: "retries-help", Statement: "A second attempt succeeds.", Belief: 0.8, Entropy: 0.25,
		Potential: pattern.Potential(0.8, 0.25), Observations: 40,
	}
	data := p.Data()
	for i := 0; i+1 < len(more); i += 2 {
		data[fmt.Sprint(more[i])] = more[i+1]
	}
	return data
}
