package follow

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/test/kit/workload"
)

func TestEntryParser_CachesKeysButVerifiesEverySignature(t *testing.T) {
	const senders = 32
	o := newOrigin(t, openFed(), "a")
	for i := range senders {
		name := fmt.Sprint("sender", i)
		step := workload.OpenStep("a", name)
		envelope := o.fed.Agent(name, o.now).Sign(step.Action, step.Data, step.Head)
		o.apply(fsm.EncodeProofs(o.now, [][]byte{envelope.Canonical()}))
	}

	entries := o.entries()
	parse := NewEntryParser()
	parsed, good, err := parse(entries, true)
	if err != nil || good <= senders {
		t.Fatalf("parsed %d entries (%v), want the genesis and %d proofs", good, err, senders)
	}

	// Preparing a key allocates its table.
	cold := testing.AllocsPerRun(10, func() { ParseEntries(entries, true) })
	warm := testing.AllocsPerRun(10, func() { parse(entries, true) })
	if warm > cold-senders {
		t.Errorf("%.0f allocations with known keys and %.0f without, want at least %d fewer", warm, cold, senders)
	}

	last := good - 1
	signature := func(i int) []byte { return hex.AppendEncode(nil, parsed[i].Envelope.Signature.Value[:]) }
	entries[last] = bytes.Replace(entries[last], signature(last), signature(last-1), 1)
	if _, good, err := parse(entries, true); good != last || !errors.Is(err, errSignature) {
		t.Errorf("a known key with a false signature: %d good entries, %v; want %d and errSignature", good, err, last)
	}
}
