package pci_test

import (
	"fmt"
	"log"
	"time"

	"github.com/bizra/bizra/pci"
)

// exampleDraft returns the worked example of docs/spec/envelope.md.
func exampleDraft() (pci.Draft, *pci.PrivateKey) {
	var seed [32]byte
	for i := range seed {
		seed[i] = byte(i)
	}

	data, err := pci.FromGo(map[string]any{
		"region": "eu", "session": "demo", "tool": "get_order",
		"input": map[string]any{"note": "naïve/“ok” 😀\n", "é": true, "z": nil, "tiny": 1e-7},
	})
	if err != nil {
		log.Fatal(err)
	}

	return pci.Draft{
		EnvelopeID: "7f0c2f4e-3f0b-4c58-9a55-0d9f6a5c2b10",
		Timestamp:  time.Date(2026, 3, 2, 12, 0, 0, 250_000_000, time.UTC),
		Nonce:      [32]byte{0xc0, 0xff, 0xee, 31: 1},
		AgentType:  pci.AgentPAT,
		AgentID:    "agent-7",
		Action:     "session.transition",
		Data:       data,
		PolicyHash: "5a1cbe2d9ad38d6b0b4f0f7d7c0a4f52b6a3f1c9e2d8b7460c5d9e8f7a6b5c4d",
		StateHash:  "9c56cc51b374c3ba189210d5b6d4bf57790d351c96c47c02190ecf1e430635ab",
		IhsanScore: 1,
		SNRScore:   1,
		Urgency:    pci.UrgencyBatch,
	}, pci.NewKeyFromSeed(seed)
}

func ExampleSign() {
	draft, key := exampleDraft()
	envelope, err := pci.Sign(draft, key)
	if err != nil {
		log.Fatal(err)
	}

	fmt.Printf("%x\n", envelope.Digest())
	fmt.Println(envelope.Verify())
	fmt.Println(key)
	// Output:
	// 14241bb5b7ee02911fb8c5eb9242b7b860f59e9503dff8ac8cd66dfecf0cc458
	// <nil>
	// pci.PrivateKey(redacted)
}

func ExampleDecode() {
	draft, key := exampleDraft()
	signed, err := pci.Sign(draft, key)
	if err != nil {
		log.Fatal(err)
	}
	envelope, err := pci.Decode(signed.Canonical())
	if err != nil {
		log.Fatal(err) // a *pci.Reject: REJECT_SCHEMA or REJECT_SIGNATURE
	}
	note := envelope.Payload.Data.At("input").At("note")
	fmt.Printf("%s by %s: %q\n", envelope.Payload.Action, envelope.Sender.AgentID, note.String())

	thresholds := pci.Thresholds{
		IhsanMin:        0.95,
		SNRMin:          0.85,
		TimestampWindow: 2 * time.Minute,
		PolicyHash:      draft.PolicyHash,
	}
	late := time.Date(2026, 3, 2, 12, 5, 0, 0, time.UTC)
	fmt.Println(envelope.CheckTime(late.UnixMilli(), thresholds))
	fmt.Println(envelope.CheckScores(thresholds), envelope.CheckPolicy(thresholds))
	// Output:
	// session.transition by agent-7: "naïve/“ok” 😀\n"
	// REJECT_TIMESTAMP_STALE: timestamp is 4m59.75s behind the region's clock (2026-03-02T12:05:00Z); the limit is 2m0s
	// <nil> <nil>
}

func ExampleParse() {
	_, err := pci.Parse([]byte(`{"a": 1, "a": 2}`), pci.Limits{})
	fmt.Println(err)
	value, err := pci.Parse([]byte(`{"é": 1.50, "a": [1e3]}`), pci.Limits{})
	fmt.Println(string(value.AppendCanonical(nil)), err)
	// Output:
	// REJECT_SCHEMA: byte 15: duplicate field "a" in the object that ends here
	// {"a":[1e3],"\u00e9":1.50} <nil>
}
