// Package rpcwire encodes and decodes the GossipSub stream format for tests and the simulator. Each write is a
// length-prefixed RPC.
package rpcwire

import (
	"encoding/binary"

	pb "github.com/libp2p/go-libp2p-pubsub/pb"
	"google.golang.org/protobuf/proto"
)

// Encode returns the write for an RPC.
func Encode(rpc *pb.RPC) []byte {
	body, _ := proto.Marshal(rpc) // an RPC has no required fields and no checked strings
	return append(binary.AppendUvarint(nil, uint64(len(body))), body...)
}

// Decode returns the RPC in a write, or nil.
func Decode(write []byte) *pb.RPC {
	size, n := binary.Uvarint(write)
	if n <= 0 || uint64(len(write)-n) != size { //nolint:gosec // n is the length of a part of write
		return nil
	}
	rpc := new(pb.RPC)
	if proto.Unmarshal(write[n:], rpc) != nil {
		return nil
	}
	return rpc
}

// Graft asks to join the meshes of topics.
func Graft(topics ...string) *pb.RPC {
	control := &pb.ControlMessage{}
	for _, t := range topics {
		control.Graft = append(control.Graft, &pb.ControlGraft{TopicID: proto.String(t)})
	}
	return &pb.RPC{Control: control}
}

// Prune leaves the meshes of topics.
func Prune(topics ...string) *pb.RPC {
	control := &pb.ControlMessage{}
	for _, t := range topics {
		control.Prune = append(control.Prune, &pb.ControlPrune{TopicID: proto.String(t)})
	}
	return &pb.RPC{Control: control}
}

// IHave offers messages of a topic.
func IHave(topic string, ids []string) *pb.RPC {
	return &pb.RPC{
		Control: &pb.ControlMessage{Ihave: []*pb.ControlIHave{{TopicID: proto.String(topic), MessageIDs: ids}}},
	}
}

// IWant requests messages.
func IWant(ids []string) *pb.RPC {
	return &pb.RPC{Control: &pb.ControlMessage{Iwant: []*pb.ControlIWant{{MessageIDs: ids}}}}
}

// Empty reports whether an RPC has no content.
func Empty(rpc *pb.RPC) bool { return proto.Size(rpc) == 0 }
