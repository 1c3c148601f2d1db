package submit

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
)

// Limits of the messages of [p2p.ProtocolSubmit].
const (
	submitRequestBytesMax  = BytesMax + ProofsMax*96 + 1<<10 + tokenBytesMax
	submitResponseBytesMax = 15 << 20 // 30 KiB for each receipt, with its added effects
	detailBytesMax         = 1 << 10  // of a rejection or failure
	tokenBytesMax          = 16 << 10 // as much as the headers of an HTTP request
	hopsMax                = 2
)

// Codes of [wireFailure].
const (
	failNotLeader   = "not-leader"
	failUnknown     = "unknown"
	failOverloaded  = "overloaded"
	failDiskLow     = "no-room"
	failUnavailable = "unavailable" // nothing was committed
	failTooLarge    = "too-large"
)

// submitRequest carries forwarded proofs. Hops limits forwarding, so that proofs do not circulate while there is no
// leader. Any node forwards a client's proofs. Only a voter forwards those of another node, and nobody forwards them a
// third time.
type submitRequest struct {
	Proofs [][]byte `cbor:"1,keyasint"`
	// Hops is 1 from a node that does not know the leader, and 2 from a node that does.
	Hops          uint8  `cbor:"2,keyasint,omitempty"`
	TimeoutMillis int64  `cbor:"3,keyasint,omitempty"` // how long the sender waits; 0 if unknown
	Document      []byte `cbor:"4,keyasint,omitempty"` // document that the only proof adopts, in canonical form

	Traces []tracedProofs `cbor:"5,keyasint,omitempty"` // spans of the sender that the receiver continues

	Token string `cbor:"6,keyasint,omitempty"` // of the sender of all the proofs

	// Relay asks a voter to forward any number of proofs, because the sender may not reach the leader.
	Relay bool `cbor:"7,keyasint,omitempty"`

	// Parts lists the submissions that share the request. See parts.go.
	Parts []requestPart `cbor:"8,keyasint,omitempty"`
}

// requestPart has either the number of a submission's proofs, or its ticket from an earlier response.
type requestPart struct {
	Proofs uint16 `cbor:"1,keyasint,omitempty"`
	Ticket string `cbor:"2,keyasint,omitempty"`
}

// partResult is the state of one part. It is empty if the part has completed. Only such parts have outcomes in the
// response.
type partResult struct {
	Failure *wireFailure `cbor:"1,keyasint,omitempty"`
	Ticket  string       `cbor:"2,keyasint,omitempty"`
}

// submitResponse has either a failure of the whole request, or the outcomes of the completed parts in order.
type submitResponse struct {
	Outcomes []wireOutcome `cbor:"1,keyasint,omitempty"`
	Failure  *wireFailure  `cbor:"2,keyasint,omitempty"`
	Parts    []partResult  `cbor:"3,keyasint,omitempty"`
}

type wireFailure struct {
	Code             string `cbor:"1,keyasint"`
	Detail           string `cbor:"2,keyasint,omitempty"`
	Leader           string `cbor:"3,keyasint,omitempty"` // peer ID
	RetryAfterMillis int64  `cbor:"4,keyasint,omitempty"`
}

// wireOutcome is a [Result]. If RejectCode is 0, it has a receipt.
type wireOutcome struct {
	RejectCode uint16       `cbor:"1,keyasint,omitempty"`
	Detail     string       `cbor:"2,keyasint,omitempty"`
	Receipt    *fsm.Receipt `cbor:"3,keyasint,omitempty"`
}

// toWire converts results for a response.
func toWire(outcomes []Result) []wireOutcome {
	wire := make([]wireOutcome, len(outcomes))
	for i := range outcomes {
		if r := outcomes[i].Reject; r != nil {
			wire[i] = wireOutcome{RejectCode: uint16(r.Code), Detail: truncateDetail(r.Detail)}
			continue
		}
		wire[i].Receipt = &outcomes[i].Receipt
	}
	return wire
}

// truncateDetail cuts text to [detailBytesMax] bytes of valid UTF-8.
func truncateDetail(text string) string {
	return strings.ToValidUTF8(text[:min(len(text), detailBytesMax)], "")
}

// fromWire converts the outcomes of a response. Each must be either a receipt or a rejection.
func fromWire(wire []wireOutcome) ([]Result, error) {
	outcomes := make([]Result, len(wire))
	for i, w := range wire {
		switch {
		case w.RejectCode != 0 && w.Receipt == nil:
			outcomes[i].Reject = &pci.Reject{Code: pci.Code(w.RejectCode), Detail: truncateDetail(w.Detail)}
		case w.RejectCode == 0 && w.Receipt != nil:
			outcomes[i].Receipt = *w.Receipt
		default:
			return nil, fmt.Errorf("outcome %d is neither a receipt nor a rejection", i)
		}
	}

	return outcomes, nil
}

// decodeOutcomes returns the results in the response, which must have exactly the given number, or the failure that it
// reports.
func (r *submitResponse) decodeOutcomes(proofs int) ([]Result, error) {
	if r.Failure != nil {
		return nil, r.Failure.toError()
	}

	outcomes, err := fromWire(r.Outcomes)
	if err == nil && len(outcomes) != proofs {
		err = fmt.Errorf("%d outcomes for %d proofs", len(outcomes), proofs)
	}
	if err != nil {
		// The response is malformed, but the other node may have committed the proofs.
		return nil, region.UnknownOutcome(fmt.Errorf("read the contacted node's response: %w", err))
	}
	return outcomes, nil
}

// decodePartOutcomes returns the concatenated results of those forwarded submissions in batch that have completed. The
// response has one part for each. It is empty for a completed one, and otherwise has a failure, or a ticket with which
// to poll later.
func (r *submitResponse) decodePartOutcomes(batch []*submission) ([]Result, error) {
	if r.Failure != nil {
		return nil, r.Failure.toError()
	}
	if len(r.Parts) != len(batch) {
		return nil, region.UnknownOutcome(fmt.Errorf("%d results for %d submissions", len(r.Parts), len(batch)))
	}

	proofs := 0
	for i, result := range r.Parts {
		if result == (partResult{}) {
			proofs += len(batch[i].raw)
		}
	}
	return r.decodeOutcomes(proofs)
}

// toError converts another node's failure to the error that this node would have returned. An unknown code means an
// unknown outcome.
func (f *wireFailure) toError() error {
	detail := truncateDetail(f.Detail)
	switch f.Code {
	case failNotLeader:
		id, err := peer.Decode(f.Leader)
		if err != nil {
			id = "" // the node names no leader
		}
		return &notLeaderError{leader: id}
	case failOverloaded, failDiskLow:
		overloaded := &region.OverloadedError{
			Cause:      errors.New(detail),
			RetryAfter: min(time.Duration(max(f.RetryAfterMillis, 1))*time.Millisecond, time.Minute),
		}
		if f.Code == failDiskLow {
			overloaded.Cause = diskLowError(detail)
		}
		return overloaded
	case failTooLarge:
		return fmt.Errorf("%w: the contacted node responded: %s", ErrTooLarge, detail)
	case failUnavailable:
		return fmt.Errorf("%w: the contacted node responded: %s", region.ErrNotCommitted, detail)
	default:
		return fmt.Errorf("%w: the contacted node responded: %s", region.ErrUnknownOutcome, detail)
	}
}

// diskLowError is [region.ErrDiskLow] with the message of the node that rejected the proof.
type diskLowError string

func (e diskLowError) Error() string { return string(e) }
func (diskLowError) Unwrap() error   { return region.ErrDiskLow }

// roundTrip sends a request to a node and returns its response. An error is [region.ErrNotCommitted] if the node
// refused the call, and otherwise [region.ErrUnknownOutcome], because the request may have arrived.
func roundTrip(ctx context.Context, h host.Host, to peer.ID, request *submitRequest) (*submitResponse, error) {
	var response submitResponse
	err := p2p.CallLimit(ctx, h, to, p2p.ProtocolSubmit, submitResponseBytesMax, request, &response)
	switch {
	case errors.Is(err, p2p.ErrBusy), errors.Is(err, p2p.ErrCallRefused):
		return nil, region.NotCommitted(err)
	case err != nil:
		return nil, region.UnknownOutcome(err)
	}
	return &response, nil
}
