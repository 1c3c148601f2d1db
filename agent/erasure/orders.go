// Package erasure removes the texts of calls from a home: those that the region's operators have erased, and those
// beyond a retention period.
//
// An order names a call by the digest of its proof, or by its conversation, session or agent. The home verifies the
// operators' signatures and matches its own calls, so a node can withhold an order, but not invent one.
package erasure

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"time"

	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// Orders is a set of erasures.
type Orders struct {
	byName map[string]order // by a digest, or by a session or an agent with its prefix
	proofs map[string]bool  // the digests of the orders themselves
	latest string           // the greatest [order.at]
}

const (
	sessionPrefix = "session "
	agentPrefix   = "agent "
)

// order says which calls the erasures of a name cover. Its times are signed, so a replay reaches no later call.
type order struct {
	index int64  // of its entry
	at    string // by the operator's clock
	until string // as much later as two clocks can differ while the region accepts the proofs of both
}

func newOrders() *Orders { return &Orders{byName: map[string]order{}, proofs: map[string]bool{}} }

// add adds the erasure in a ledger entry. window is timestamp_window_ms.
func (o *Orders) add(index int64, signed *pci.Envelope, window time.Duration) {
	erasure := entry.ReadErasure(pci.ReadObject(signed.Payload.Data))
	var names []string
	for _, sum := range erasure.Attachments {
		names = append(names, hex.EncodeToString(sum[:]))
	}
	if erasure.Session != "" {
		names = append(names, sessionPrefix+erasure.Session)
	}
	if erasure.Agent != "" {
		names = append(names, agentPrefix+erasure.Agent)
	}

	signedAt := time.UnixMicro(signed.TimestampMicros())
	at, until := store.FormatTime(signedAt), store.FormatTime(signedAt.Add(2*window))
	o.latest = max(o.latest, at)
	o.proofs[fmt.Sprintf("%x", signed.Digest())] = true
	for _, name := range names {
		earlier := o.byName[name]
		o.byName[name] = order{max(index, earlier.index), max(at, earlier.at), max(until, earlier.until)}
	}
}

// namesProof reports whether an order has the digest of a proof.
func (o *Orders) namesProof(digest string) bool { return o.byName[digest].index != 0 }

// cover reports whether an order with one of the names is later than a call. index is its entry, or nil.
func (o *Orders) cover(names []string, at string, index *int64) bool {
	for _, name := range names {
		found := o.byName[name]
		if at < found.at || (index != nil && *index < found.index && at < found.until) {
			return true
		}
	}
	return false
}

// ListOrders returns all erasures that a region lists. It trusts the node, as a reader of its ledger does.
func ListOrders(ctx context.Context, region *client.Client) (*Orders, error) {
	orders := newOrders()
	for page, err := range region.Erasures(ctx, 0) {
		if errors.Is(err, wire.ErrNotFound) { // a node of 0.1.0
			break
		}
		if err != nil {
			return nil, err
		}

		for _, listed := range page.Orders {
			if signed := decodeOrder(listed); signed != nil {
				orders.add(listed.Index, signed, constitution.TimestampWindowMillisMax*time.Millisecond)
			}
		}
	}
	return orders, nil
}

// CoverEntry reports whether an order covers the call that a ledger entry with a proof refers to.
func (o *Orders) CoverEntry(e *entry.Entry) bool {
	if len(o.byName) == 0 {
		return false
	}

	agentID, data := e.Envelope.Sender.AgentID, e.Envelope.Payload.Data
	tag := wire.ConversationTag(data)
	names := []string{
		sessionPrefix + e.Outcome.Session, agentPrefix + agentID,
		wire.ConversationName(agentID, tag), wire.ConversationName("", tag),
	}

	at := cmp.Or(data.At("meta", "at").String(), store.FormatTime(time.UnixMilli(e.TimeMillis)))
	return o.cover(names, at, &e.Index) || o.namesProof(fmt.Sprintf("%x", e.Envelope.Digest()))
}

// decodeOrder returns nil unless a listed proof is an erasure.
func decodeOrder(listed wire.ErasureOrder) *pci.Envelope {
	signed, err := pci.Decode(listed.Envelope)
	if err != nil || signed.Payload.Action != action.AttachmentErase {
		return nil
	}
	return signed
}
