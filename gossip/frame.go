package gossip

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"

	pb "github.com/libp2p/go-libp2p-pubsub/pb"
)

// A message is a version byte, an attempt byte and the payload. GossipSub drops a message that it has seen, so each
// retransmission has a new attempt number.
const (
	frameVersion     = 1
	frameHeaderBytes = 2
	attemptMax       = 255
	idHashBytes      = 20
)

var (
	errFrameShort   = errors.New("message has no payload")
	errFrameVersion = errors.New("unsupported message version")
)

func encodeFrame(attempt uint8, payload []byte) []byte {
	return append([]byte{frameVersion, attempt}, payload...)
}

// decodeFrame checks a message's header, and returns its payload.
func decodeFrame(data []byte) (payload []byte, err error) {
	if len(data) <= frameHeaderBytes {
		return nil, errFrameShort
	}
	if data[0] != frameVersion {
		return nil, errFrameVersion
	}
	return data[frameHeaderBytes:], nil
}

// MessageID returns the ID by which routers offer and request a message: the hash of its topic and payload, followed by
// its header. The topic is included because GossipSub drops IDs that it has seen. A peer could otherwise suppress a
// message by first sending it on a topic where it is invalid.
func MessageID(m *pb.Message) string {
	data := m.GetData()
	header := data[:min(len(data), frameHeaderBytes)]
	sum := contentHash(m.GetTopic(), data[len(header):])
	return string(append(sum[:idHashBytes:idHashBytes], header...))
}

// contentHash returns the SHA-256 of the length-prefixed topic, followed by content.
func contentHash(topic string, content []byte) [sha256.Size]byte {
	h := sha256.New()
	b := make([]byte, 0, binary.MaxVarintLen64+2*sha256.Size)
	h.Write(append(binary.AppendUvarint(b, uint64(len(topic))), topic...))
	h.Write(content)
	return [sha256.Size]byte(h.Sum(b))
}

// Wire returns the GossipSub message with which a router of the federation publishes a payload. attempt numbers the
// retransmissions, so that each has a new message ID. It is exported for the simulator's attackers.
func Wire(federation string, t Topic, attempt uint8, payload []byte) *pb.Message {
	name := t.fullName(federation)
	return &pb.Message{Topic: &name, Data: encodeFrame(attempt, payload)}
}
