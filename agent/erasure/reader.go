package erasure

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// Call is what decides whether an order covers a call of the home.
type Call struct {
	At, Agent             string // as in the log
	Conversation, Session string // as the application or the agent CLI has named them
	Proofs                []store.Proof
	QueuedIn              string // the ledger session of its item in the outbox, or ""
}

// Batch has the verified orders after a cursor.
type Batch struct {
	orders   *Orders
	next     cursor
	keepDays int // see [wire.ErasureOrders.KeepDays]

	home     *homedir.Home
	region   *client.Client
	progress store.Erasures
	joinedAt func() (string, error)
	isKnown  map[string]bool // to the region, by ledger session
}

// cursor is a place in the list of a region's orders.
type cursor struct {
	document int64  // the operators who were removed before this version can erase nothing here anymore
	index    int64  // where to continue
	digest   string // of the order there, if it has been read
}

// ReadBatch reads the orders after a cursor. The first cursor is "". The batch uses region until it is dropped.
func ReadBatch(ctx context.Context, home *homedir.Home, region *client.Client, after string) (*Batch, error) {
	b := &Batch{orders: newOrders(), home: home, region: region, isKnown: map[string]bool{}}
	b.joinedAt = sync.OnceValues(func() (string, error) { return b.readJoinedAt(ctx) })
	_, _ = fmt.Sscan(after, &b.next.document, &b.next.index, &b.next.digest) // an invalid cursor is the first

	err := b.read(ctx)
	if errors.Is(err, errOtherLedger) {
		b.next = cursor{}
		err = b.read(ctx)
	}
	if errors.Is(err, wire.ErrNotFound) { // a node of 0.1.0
		return b, nil
	}
	if err != nil {
		return nil, fmt.Errorf("failed to read the region's erasures: %w", err)
	}
	return b, home.Store.View(func(tx *store.Tx) { b.progress = tx.Erasures() })
}

// errOtherLedger means that a cursor is from another region, or from before a restore.
var errOtherLedger = errors.New("the region lacks the last order")

func (b *Batch) read(ctx context.Context) error {
	var operators *settings.Operators
	var active int64
	last := b.next.digest
	for page, err := range b.region.Erasures(ctx, b.next.index) {
		if err != nil {
			return err
		}
		active, b.keepDays = page.Document, page.KeepDays

		if last != "" {
			if len(page.Orders) == 0 || homefile.ShortDigest(page.Orders[0].Envelope) != last {
				return errOtherLedger
			}
			page.Orders, last = page.Orders[1:], ""
		}

		for _, listed := range page.Orders {
			if operators == nil {
				if operators, err = b.home.Operators(ctx, b.region, b.next.document, active); err != nil {
					return err
				}
			}

			b.next.index, b.next.digest = listed.Index, homefile.ShortDigest(listed.Envelope)
			if signed := decodeOrder(listed); signed != nil && operators.HaveSigned(signed) {
				b.orders.add(listed.Index, signed, operators.TimestampWindow())
			}
		}
	}

	b.next.document = active
	return nil
}

// Next returns the cursor after the batch.
func (b *Batch) Next() string {
	return fmt.Sprint(b.next.document, " ", b.next.index, " ", b.next.digest)
}

// IsEmpty reports whether the batch covers nothing.
func (b *Batch) IsEmpty() bool { return len(b.orders.byName) == 0 }

// Covers reports whether an order of the batch covers a call.
func (b *Batch) Covers(ctx context.Context, call *Call) (bool, error) {
	names := b.namesOf(call)
	var entered *store.Proof
	for i, proof := range slices.Backward(call.Proofs) {
		if b.orders.namesProof(proof.Digest) {
			return true, nil
		}
		names = append(names, sessionPrefix+proof.Session)
		entered = &call.Proofs[i]
	}

	var index *int64
	if entered != nil {
		index = entered.Index
	}
	if !b.orders.cover(names, call.At, index) {
		return false, nil
	}

	// The log also has the calls that went to other regions, such as the user's own, under the same names.
	joinedAt, err := b.joinedAt()
	if err != nil || call.At >= joinedAt || entered == nil {
		return err == nil && (call.At >= joinedAt || call.QueuedIn != ""), err
	}
	return b.isInRegion(ctx, entered)
}

// namesOf returns the names that an order may have for the agent and the conversation of a call.
func (b *Batch) namesOf(call *Call) []string {
	current := b.home.AgentID(call.Agent)
	agentIDs := []string{current}
	for _, name := range b.progress.FormerNames {
		if !b.home.IsStandalone() {
			name = settings.AgentIDOnMachine(current, name)
		}
		agentIDs = append(agentIDs, name)
	}

	names := []string{sessionPrefix + call.QueuedIn}
	for _, agentID := range agentIDs {
		names = append(names, agentPrefix+agentID)
	}

	// Only the instances of one agent have the same keyed tags.
	tag := b.home.ConversationTag(call.Conversation)
	if b.home.IsStandalone() {
		names = append(names, wire.ConversationName("", tag))
	}
	for _, agentID := range agentIDs {
		names = append(names, wire.ConversationName(agentID, tag), wire.ConversationName(agentID, call.Session))
	}
	return names
}

// readJoinedAt returns since when all calls have gone to the region. The user's own region may erase any call.
func (b *Batch) readJoinedAt(ctx context.Context) (string, error) {
	switch {
	case b.home.IsStandalone():
		return b.progress.MovedAt, nil
	case b.home.TeamInvitation() == "":
		return "", nil
	case b.progress.MovedAt != "":
		return b.progress.MovedAt, nil
	}

	workstation, err := b.region.Agent(ctx, b.home.Config.Name) // 0.1.0 has noted no time
	if err != nil {
		return "", err
	}
	return store.FormatTime(workstation.Registered.Time()), nil
}

// isInRegion reports whether the region has a proof, or another of its session.
func (b *Batch) isInRegion(ctx context.Context, proof *store.Proof) (bool, error) {
	isKnown, wasAsked := b.isKnown[proof.Session]
	if wasAsked {
		return isKnown, nil
	}

	_, err := b.region.Receipt(ctx, proof.Digest)
	if err != nil && !errors.Is(err, wire.ErrNotFound) {
		return false, err
	}
	b.isKnown[proof.Session] = err == nil
	return err == nil, nil
}
