package p2p

import (
	"context"
	"fmt"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm/grant"
)

// Application is a request about the caller's own access. An empty one only asks for the caller's [Standing].
type Application struct {
	Proof    []byte `cbor:"1,keyasint,omitempty"` // of access.join, access.renew or access.release
	Open     bool   `cbor:"2,keyasint,omitempty"` // the caller wants to be a member without an invitation
	Document bool   `cbor:"3,keyasint,omitempty"` // the caller wants the federation document too
}

// Standing is what a region's ledger says about a key.
type Standing struct {
	Name          string      `cbor:"1,keyasint,omitempty"`
	Role          grant.Role  `cbor:"2,keyasint,omitempty"`
	State         grant.State `cbor:"3,keyasint,omitempty"`
	Reason        string      `cbor:"4,keyasint,omitempty"` // why it is not active; see [grant.Sentence]
	Owner         string      `cbor:"5,keyasint,omitempty"`
	ExpiresMillis int64       `cbor:"6,keyasint,omitempty"` // Unix time; 0 means never
	Leased        bool        `cbor:"7,keyasint,omitempty"`
	Accepted      bool        `cbor:"8,keyasint,omitempty"` // it is active, or a waiting voter that may follow the ledger
}

// Answer is a node's answer to an [Application].
type Answer struct {
	Standing Standing `cbor:"1,keyasint"`
	Refusal  string   `cbor:"2,keyasint,omitempty"` // a sentence for people; Standing then has only the reason
	Region   string   `cbor:"3,keyasint,omitempty"`
	Document []byte   `cbor:"4,keyasint,omitempty"` // canonical JSON
}

// Apply sends an application to a peer. A refusal is an answer. After an error, the caller may ask again.
func Apply(ctx context.Context, h host.Host, p peer.ID, asked Application) (Answer, error) {
	var response joinResponse
	request := &joinRequest{Application: &asked}
	if err := CallLimit(ctx, h, p, ProtocolJoin, JoinResponseBytesMax, request, &response); err != nil {
		return Answer{}, err
	}
	if response.Answer == nil {
		return Answer{}, fmt.Errorf("%w: %v did not answer the application", ErrFrameMalformed, p)
	}

	answer := *response.Answer
	answer.Refusal = printable(truncate(answer.Refusal, faultDetailBytesMax))
	answer.Standing.Name = printable(truncate(answer.Standing.Name, faultDetailBytesMax))
	answer.Standing.Owner = printable(truncate(answer.Standing.Owner, faultDetailBytesMax))
	return answer, nil
}
