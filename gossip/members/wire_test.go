package members

import (
	"testing"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/testnet"
)

func FuzzMessages(f *testing.F) {
	w := testnet.New(1, 3, 0)
	key := w.Nodes["a"][0].Host.Peerstore().PrivKey(w.Nodes["a"][0].Host.ID())
	node, err := p2p.NodeKey(w.Nodes["a"][0].Host.ID())
	if err != nil {
		f.Fatal(err)
	}

	for _, m := range []message{
		&heartbeat{Federation: "test", Region: "a", Node: node, Seq: 9, EveryMillis: 10000},
		&roster{
			digest:       digest{Federation: "test", Region: "a", Node: node, Members: []digestMember{}},
			OtherRegions: []regionCounts{{Name: "b", Alive: 3}},
		},
		&digest{Federation: "test", Region: "a", Node: node, Members: []digestMember{{Node: node, State: Suspect}}},
	} {
		payload, err := encodeAndSign(m, key)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(payload)
	}

	f.Add([]byte{wireVersion, 0x82, 0x40, 0x40})
	f.Fuzz(func(t *testing.T, payload []byte) {
		v := Config{}.withDefaults().Verify
		var h heartbeat
		if id, err := v.decodeAndVerify(payload, &h, "test", "a"); err == nil && (h.Region != "a" || id == "") {
			t.Errorf("taken: %+v from %v", h, id)
		}

		var d digest
		if id, err := v.decodeAndVerify(payload, &d, "test", ""); err == nil && (len(d.Members) > DigestMembersMax || id == "") {
			t.Errorf("taken: %+v from %v", d, id)
		}

		var r roster
		if id, err := v.decodeAndVerify(payload, &r, "test", "a"); err == nil && (len(r.Members) > DigestMembersMax || len(r.OtherRegions) > federation.RegionsMax || id == "") {
			t.Errorf("taken: %+v from %v", r, id)
		}
	})
}
