package rpcwire

import (
	"bytes"
	"testing"

	pb "github.com/libp2p/go-libp2p-pubsub/pb"
)

func TestEncode_RoundTrips(t *testing.T) {
	topic := "t"
	b := Encode(&pb.RPC{Publish: []*pb.Message{{Topic: &topic, Data: []byte("x")}, {Topic: &topic, Data: []byte("y")}}})
	rpc := Decode(b)
	if rpc == nil || len(rpc.Publish) != 2 || rpc.Publish[1].GetTopic() != "t" || !bytes.Equal(rpc.Publish[1].GetData(), []byte("y")) || Empty(rpc) {
		t.Fatalf("Decode = %v, want two messages, the second with topic t and data y", rpc)
	}

	for _, bad := range [][]byte{nil, b[:len(b)-1], append(bytes.Clone(b), 0), {2, 0xff, 0xff}} {
		if Decode(bad) != nil {
			t.Errorf("%x was read", bad)
		}
	}

	if rpc = Decode([]byte{0}); rpc == nil || !Empty(rpc) {
		t.Errorf("Decode of length 0 = %v, want an empty RPC", rpc)
	}

	control := Graft("a", "b")
	if len(control.Control.Graft) != 2 || len(Prune("a").Control.Prune) != 1 || len(IHave("a", []string{"1"}).Control.Ihave[0].MessageIDs) != 1 || len(IWant([]string{"1", "2"}).Control.Iwant[0].MessageIDs) != 2 {
		t.Error("control messages are not as they were asked for")
	}
}
