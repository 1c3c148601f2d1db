package govern

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/fsm/budget"
)

// OutboxItemsMax is the most records that may wait in the outbox. When it is full, only calls that read may run.
const OutboxItemsMax = 10_000

// Kinds of items.
const (
	itemCall     = "call"     // a call that ran, or whose result is unknown
	itemDenied   = "denied"   // a call that a rule denied, or that needs an approval
	itemWithheld = "withheld" // a call that did not run because the hook failed
	itemStop     = "stop"     // end of a turn
	itemApproved = "approved" // a call with a signed approval, before it runs
)

// OutboxItem is a record for the ledger. Items are submitted in the order of events. One durable write adds an item to
// the outbox, together with the new state of the agent's turn.
type OutboxItem struct {
	Version int    `json:"version"`
	Seq     uint64 `json:"seq"`
	Kind    string `json:"kind"`
	At      string `json:"at"`
	Agent   string `json:"agent"`   // agent_id of the signer
	Session string `json:"session"` // session in the ledger
	Tool    string `json:"tool,omitempty"`
	Record  string `json:"record,omitempty"` // id in the log
	Steps   []Step `json:"steps,omitempty"`  // in the journal they are the body of the line
	Turn    turn   `json:"turn"`
	Memory  *memo  `json:"memory,omitempty"`  // for the end of a turn
	Pending string `json:"pending,omitempty"` // name of the call's note, which can then be deleted

	Spent  budget.Amount `json:"spent,omitzero"` // sum of data.spent of the steps
	Serial serial        `json:"serial,omitzero"`

	unstored bool // the item is submitted at once, past the journal

	Proofs     []Proof `json:"proofs,omitempty"`     // results of the decided steps
	Problem    string  `json:"problem,omitempty"`    // why the region did not take its steps
	Unreadable string  `json:"unreadable,omitempty"` // the steps of a rejected item, if they could not be decoded
}

// Proof is the result of a step.
type Proof struct {
	To      string `json:"to"`
	Digest  string `json:"digest"`
	Name    string `json:"name"` // name of the receipt's code
	Message string `json:"message,omitempty"`
	Index   *int64 `json:"index,omitempty"`   // index of the entry in the ledger
	Session string `json:"session,omitempty"` // in the ledger
	Skipped string `json:"skipped,omitempty"` // why it was not sent

	reason             string // of a refusal; only in memory
	approval, approver string // of the ruling
}

const itemVersion = 3

// turn is the work of an agent between two prompts. Each turn has its own session in the ledger.
type turn struct {
	CLI      string   `json:"cli"` // session of the CLI
	Number   int      `json:"number"`
	Over     bool     `json:"over"`
	Agent    string   `json:"agent,omitempty"` // agent_id of the agent that opens the turn's session
	Calls    int      `json:"calls,omitempty"`
	Failed   int      `json:"failed,omitempty"`
	Unknown  int      `json:"unknown,omitempty"` // calls without a reported result
	Denied   int      `json:"denied,omitempty"`
	Withheld int      `json:"withheld,omitempty"`
	Denials  []denial `json:"denials,omitempty"` // the newest ones
	Marks    []byte   `json:"marks,omitempty"`   // of the newest calls and edits; see [observation]
	Same     int      `json:"same,omitempty"`    // equal calls in a row

	Spent budget.Amount `json:"spent,omitzero"` // in all turns of the session
}

type denial struct {
	Tool   string `json:"tool"`
	Rule   string `json:"rule,omitempty"`
	Reason string `json:"reason"`
}

const denialsKept = 8

func keyOf(cli string) string {
	sum := sha256.Sum256([]byte(cli))
	return hex.EncodeToString(sum[:12])
}

// sessionOf returns the id of a turn's session in the ledger.
func (g *Governor) sessionOf(t *turn) string {
	name := t.CLI
	plain := strings.Trim(name, "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789_-") == ""
	if name == "" || len(name) > 64 || !plain || nodeRefuses(name) {
		name = keyOf(t.CLI)
	}
	return fmt.Sprintf("hook-%s-%s.%d", g.id(), name, t.Number)
}

// each calls a function for every item in the outbox, oldest first. The items have no steps.
func (g *Governor) each(do func(*OutboxItem) error) error {
	s, err := g.outbox.view()
	if err != nil {
		return err
	}
	defer s.file.Close()

	for l, err := range g.outbox.lines(s.file, s.first(), s.End) {
		if err == nil && s.waiting(l) {
			err = do(l.Item)
		}
		if err != nil {
			return err
		}
	}

	return nil
}

// unsent returns the number of items in the outbox.
func (g *Governor) unsent() (n int, err error) {
	err = g.outbox.look(func(b *backlog) { n = max(b.Items, 0) })
	return n, err
}

func (g *Governor) turnPath(cli string) string { return g.path(dirSessions, keyOf(cli)+".json") }

// current returns the newest turn of a CLI session, from the journal or else from the session's file.
func (g *Governor) current(b *backlog, cli string) (turn, error) {
	if kept, ok := b.Turns[keyOf(cli)]; ok {
		return kept.Turn, nil
	}
	t := turn{CLI: cli, Number: 1}
	_, err := readJSON(g.turnPath(cli), &t)
	return t, err
}

// next returns the turn for the next event. If the last turn is over, it is a new one.
func (t *turn) next() turn {
	if t.Over {
		return turn{CLI: t.CLI, Number: t.Number + 1, Spent: t.Spent}
	}
	n := *t
	n.Denials = slices.Clone(n.Denials)
	return n
}

// end ends the turn, and makes an item the record of that. It returns false if nothing happened in the turn.
func (t *turn) end(i *OutboxItem, agentID string) bool {
	i.Kind, i.Agent, i.Steps, t.Over = itemStop, agentID, []Step{closing(t)}, true
	return t.Denied+t.Withheld+t.Calls > 0
}

var errFull = errors.New("the outbox is full")

func fullOutbox(n int) error {
	return fmt.Errorf("%w: %d records wait to be submitted: `bizra status` says why the region does not take them, and what to do", errFull, n)
}

// room returns an error if the outbox is full.
func (g *Governor) room() error {
	n, err := g.unsent()
	if err == nil && n >= OutboxItemsMax {
		return fullOutbox(n)
	}
	return err
}

// RoomFor returns an error if the region refuses an agent's records and the outbox is half full. A door calls it if
// programs choose their own names, so that one unregistered name cannot stop the recording of all agents.
func (g *Governor) RoomFor(agent string) (err error) {
	id := g.AgentID(agent)
	_ = g.outbox.look(func(b *backlog) { // Before reports an outbox that cannot be read
		if why := b.Pauses[id].Problem; why != "" && b.Items >= OutboxItemsMax/2 {
			err = fmt.Errorf("%d records wait, and the region refuses those of %s: see `bizra status` (%s)",
				b.Items, id, why)
		}
	})
	return err
}

// put adds an item to the outbox durably. fill sets the fields of the item and updates its turn,
// or returns false if there is nothing to add. It runs while the outbox is locked, and must not use it.
func (g *Governor) put(ctx context.Context, cli string, fill func(t *turn, i *OutboxItem) bool) error {
	number, err := g.appendItem(ctx, cli, fill)
	if err != nil || number == 0 {
		return err
	}
	g.reached("appended")
	return g.outbox.sync(number)
}

// appendItem is [Governor.put] without the sync. It returns the number for [journal.sync], or 0 if it added nothing.
func (g *Governor) appendItem(ctx context.Context, cli string, fill func(t *turn, i *OutboxItem) bool) (uint64, error) {
	unlock, err := g.outbox.lock(ctx)
	if err != nil {
		return 0, err
	}
	defer unlock()

	var item *OutboxItem
	number, err := g.outbox.writeLocked(func(b *backlog) ([]byte, error) {
		now, err := g.current(b, cli)
		if err != nil {
			return nil, err
		}
		t := now.next()
		session := g.sessionOf(&t)

		item = &OutboxItem{Version: itemVersion, Seq: b.Seq + 1, At: timeText(time.Now()), Session: session}
		if !fill(&t, item) {
			return nil, nil
		}
		if b.Items >= OutboxItemsMax {
			return nil, fullOutbox(b.Items)
		}

		if item.Session == session {
			if t.Agent != "" && t.Agent != item.Agent { // only the agent that opened a session may continue it
				t.Number++
				item.Session = g.sessionOf(&t)
			}
			t.Agent = item.Agent
		}
		g.count(&t, item)
		item.Turn = t
		item.Serial = g.nextSerial(item.Agent)

		g.reached("before-append")
		text, err := item.line()
		if err != nil { // the record is too long, but its call may have run
			item.Steps = []Step{item.standIn()}
			return item.line()
		}
		return text, nil
	})

	if number > 0 {
		g.useSerial(item.Agent, item.Serial)
	}
	return number, err
}

// line returns the item as a line of the journal.
func (i *OutboxItem) line() ([]byte, error) {
	head := *i
	head.Steps = nil
	text := appendLine(nil, entry{Item: &head}, encode(i.Steps))
	if len(text) > itemBytesMax {
		return nil, fmt.Errorf("the record has %d bytes, and the outbox takes at most %d", len(text), itemBytesMax)
	}
	return text, nil
}

// itemBytesMax is far more than fits into proofs. It keeps the envelopes of a round within one line.
const itemBytesMax = 1 << 20

// rejectDamaged stores a damaged line of the journal, and says so in the log.
func (g *Governor) rejectDamaged(text []byte) error {
	path := g.path(dirRejected, "damaged-"+keyOf(string(text))+".txt")
	g.log(&LogLine{
		ID:    newLogID(),
		At:    timeText(time.Now()),
		Error: "a damaged line of the outbox was moved to " + path,
	})
	return writeDurably(path, text)
}
