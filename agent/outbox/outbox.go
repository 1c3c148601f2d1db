package outbox

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// Files and directories of the outbox in a home.
const (
	LockDrain     = "drain.lock" // held by the process that submits
	DirRejected   = "rejected"   // copies of records that the ledger has only as stand-ins
	dirAdmissions = "admissions" // each agent's admission and circuit breaker
)

// ItemsMax is the maximum number of records in the outbox. When it is full, only calls that read may run.
const ItemsMax = 10_000

// ErrFull indicates that [ItemsMax] records wait.
var ErrFull = errors.New("the outbox is full")

// storeTimeout limits the wait for other writers of the store.
const storeTimeout = 10 * time.Second

// Outbox is the outbox of a home, under one value of its settings. It is safe for concurrent use.
type Outbox struct {
	settings *settings.Settings
	store    *store.Store
	*processState
}

// processState is the state that outlasts a change of the settings. Only tests set its exported fields.
type processState struct {
	SubmitTimeout    time.Duration // time that a hook may spend on submitting, if no service runs
	AdmissionTimeout time.Duration
	Served           atomic.Bool // this process runs [Outbox.Serve]

	wake       chan struct{} // tells [Outbox.Serve] of new items
	wakeLazily chan struct{} // see [Outbox.SubmitSoon]
	refreshed  chan struct{} // see [Outbox.RulesRefreshed]
	identities identityCache
	admissions homefile.Cache[admission]

	followErasures atomic.Pointer[func(context.Context) error] // see [Outbox.FollowErasuresWith]
}

// New returns the outbox in a store.
func New(active *settings.Settings, records *store.Store) *Outbox {
	return &Outbox{settings: active, store: records, processState: &processState{
		SubmitTimeout:    hookSubmitTimeout,
		AdmissionTimeout: admissionTimeout,
		wake:             make(chan struct{}, 1),
		wakeLazily:       make(chan struct{}, 1),
		refreshed:        make(chan struct{}, 1),
		identities:       identityCache{byAgent: map[string]identity{}},
	}}
}

// With returns an outbox that shares o's store and process state, but uses other settings.
func (o *Outbox) With(active *settings.Settings) *Outbox {
	return &Outbox{settings: active, store: o.store, processState: o.processState}
}

// Connect returns a client that tries each node of the region. The caller must close it.
func (o *Outbox) Connect() *client.Client {
	return o.settings.Connect(SubmitConfig(len(o.settings.Config.Nodes)))
}

// Add adds an item, and stores the turn to which it belongs. An item without a session gets that of the turn.
// The error matches [ErrFull] if there is no room. Then Add has changed nothing.
func (o *Outbox) Add(tx *store.Tx, turn *store.Turn, item *store.Item) error {
	if err := CheckRoom(tx); err != nil {
		return err
	}

	if item.Session == "" {
		if err := o.assignSession(tx, turn, item); err != nil {
			return err
		}
	}
	if item.Step.Spent != nil {
		item.Spent = *item.Step.Spent
	}

	turn.Spent = turn.Spent.Plus(item.Spent)
	tx.PutTurn(turn)
	return addItem(tx, item)
}

// assignSession assigns an item to the ledger session of its turn, and starts a new session if necessary.
func (o *Outbox) assignSession(tx *store.Tx, turn *store.Turn, item *store.Item) error {
	tier, isValidTier := budget.ParseTier(item.Tier)
	if !isValidTier {
		tier = budget.DefaultTier
	}

	// If the session's call budget is used up, close it. The item's call has already run and must be recorded.
	isCall := item.Step.To == StateComputing && item.Kind != store.ItemDenied
	isFull := isCall && turn.Ledger.Calls >= min(turn.Ledger.Tier, tier).Calls()
	if isFull {
		if err := addItem(tx, newClosingItem(turn.Agent, o.SessionOf(turn), nil)); err != nil {
			return err
		}
	}

	// Only the agent that opened a session may continue it.
	if isFull || (turn.Agent != "" && turn.Agent != item.Agent) {
		turn.Number++
		turn.Ledger = store.LedgerSession{}
	}
	turn.Agent = item.Agent
	item.Session = o.SessionOf(turn)

	if !turn.Ledger.Open && !expectsDenial(item) {
		turn.Ledger = store.LedgerSession{Open: true, Tier: tier}
	}
	if isCall {
		turn.Ledger.Calls++
	}
	return nil
}

// expectsDenial reports whether an item is submitted so that the region denies it too. Such a step opens no session.
func expectsDenial(item *store.Item) bool {
	return item.Kind == store.ItemDenied && item.Step.To == StateComputing
}

// addItem sets an item's version, time and serial number, and stores it.
func addItem(tx *store.Tx, item *store.Item) error {
	item.Version = store.ItemVersion
	item.At = store.FormatTime(time.Now())
	item.Serial = tx.NextSerial(item.Agent)
	if err := tx.AddItem(item); err != nil {
		// The record is too long, but its call may have run.
		item.Step = standInStep(item)
		return tx.AddItem(item)
	}
	return nil
}

// newClosingItem returns an item that terminates a session. turn may be nil.
func newClosingItem(agentID, session string, turn *store.Turn) *store.Item {
	return &store.Item{Kind: store.ItemStop, Agent: agentID, Session: session, Step: ClosingStep(turn)}
}

// EndTurn ends a turn, and its session in the ledger if it has one. The error may match [ErrFull].
func (o *Outbox) EndTurn(tx *store.Tx, turn *store.Turn) error {
	turn.Over = true
	if !turn.Ledger.Open {
		tx.PutTurn(turn)
		return nil
	}
	return o.Add(tx, turn, newClosingItem(turn.Agent, o.SessionOf(turn), turn))
}

// CloseSession adds an item that ends a session of [Outbox.SubmitStep]. The error may match [ErrFull].
func (o *Outbox) CloseSession(tx *store.Tx, turn *store.Turn, agentID, session string) error {
	return o.Add(tx, turn, newClosingItem(agentID, session, nil))
}

// Len returns the number of items that wait.
func (o *Outbox) Len() (items int, err error) {
	err = o.store.View(func(tx *store.Tx) { items = tx.CountItems() })
	return items, err
}

// CheckRoom returns an error that matches [ErrFull] if the outbox is full.
func CheckRoom(tx *store.Tx) error {
	if items := tx.CountItems(); items >= ItemsMax {
		return fullError(items)
	}
	return nil
}

// CheckRoomFor returns an error if the region refuses an agent's records and the outbox is half full. An integration
// calls it if programs choose their own names, so that one unregistered name cannot stop the recording of all agents.
func (o *Outbox) CheckRoomFor(agent string) error {
	agentID := o.settings.AgentID(agent)
	var problem string
	var items int
	_ = o.store.View(func(tx *store.Tx) { // the call fails later if the store cannot be read
		problem = tx.Pauses()[agentID].Problem
		items = tx.CountItems()
	})

	if problem == "" || items < ItemsMax/2 {
		return nil
	}
	return fmt.Errorf("%d records are pending, and the region is rejecting records from %s: see `bizra status` (%s)",
		items, agentID, problem)
}

// NotSubmittedError returns the error for records that remain in the outbox. It wraps cause.
func NotSubmittedError(records int, cause error) error {
	return fmt.Errorf("%s not submitted: %w", format.Count(records, "record is", "records are"), cause)
}

func fullError(n int) error {
	return fmt.Errorf("%w: %d records are waiting to be submitted: "+
		"run `bizra status` to see why the region is not accepting them and how to fix it", ErrFull, n)
}

// SessionOf returns the ID of a turn's session in the ledger. The ledger cannot be erased, so the ID contains only a
// keyed digest of the session's name, which an application may have chosen.
func (o *Outbox) SessionOf(t *store.Turn) string {
	const digits = 24
	return fmt.Sprintf("hook-%s-%s.%d", o.settings.ID(), o.settings.KeyedDigest("session", t.CLI)[:digits], t.Number)
}

// SessionPrefix returns the prefix of the session IDs that this home uses for a purpose.
func (o *Outbox) SessionPrefix(purpose string) string {
	return "hook-" + o.settings.ID() + "-" + purpose + "-"
}

// SubmitStep submits one step in a new session, bypassing the queued items, and returns the region's decision. The
// error matches [ErrUndecided] if the region has not decided. Only the proof's Session is set then, and the region may
// still commit the step in that session.
func (o *Outbox) SubmitStep(ctx context.Context, purpose, agentID string, step store.Step) (store.Proof, error) {
	session := o.SessionPrefix(purpose) + store.NewID()
	sub := o.newSubmitter(true)
	defer sub.region.Close()

	item := &store.Item{Agent: agentID, Session: session, Step: step}
	if err := sub.submitUnstored(ctx, &roundItem{Item: item, unstored: true}); err != nil {
		return store.Proof{Session: item.Session}, err
	}
	return item.Proofs[0], nil
}

// EnsureRegistered registers an agent with the region, which refuses approvals for unknown agents. Usually an agent's
// first record does that, but not if it is denied, and the region may have begun a new ledger since.
func (o *Outbox) EnsureRegistered(ctx context.Context, agentID string) error {
	region := o.Connect()
	defer region.Close()

	_, err := region.Agent(ctx, agentID)
	if errors.Is(err, wire.ErrNotFound) {
		// An empty session serves as the first record.
		_, err = o.SubmitStep(ctx, "agent", agentID, ClosingStep(nil))
	}
	return err
}
