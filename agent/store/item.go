package store

import (
	"encoding/json"
	"time"

	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
)

// Kinds of items.
const (
	ItemCall     = "call"     // the decision or the result of a call that was not denied, or both
	ItemDenied   = "denied"   // a call that a rule denied, or that needs an approval
	ItemWithheld = "withheld" // a call that did not run because the hook failed
	ItemInDoubt  = "in-doubt" // a call that did not run for lack of a receipt; its session may have its first step
	ItemStop     = "stop"     // end of a turn
)

// ItemVersion is the version of the form of items.
const ItemVersion = 4

// Item is a record for the ledger. Items are submitted in the order of events.
type Item struct {
	Version int    `json:"version"`
	Seq     uint64 `json:"seq"`
	Kind    string `json:"kind"`
	At      string `json:"at"`
	Agent   string `json:"agent"`   // agent_id of the signer
	Session string `json:"session"` // session in the ledger
	Tool    string `json:"tool,omitempty"`
	Record  string `json:"record,omitempty"`  // id in the log
	Request string `json:"request,omitempty"` // id of the call, if its step asks for an approval
	Tier    string `json:"tier,omitempty"`    // of the budget, if the item opens its session
	Step    Step   `json:"step,omitzero"`

	// Effects is set if Step has only the result of a call that ran before the region had evaluated it.
	Effects []effect.Effect `json:"effects,omitzero"`

	Spent  budget.Amount `json:"spent,omitzero"` // data.spent of the step
	Serial Serial        `json:"serial,omitzero"`

	Erased     bool    `json:"erased,omitempty"`     // an erasure has removed the attachments of its step
	Proofs     []Proof `json:"proofs,omitempty"`     // of the step, and then of its stand-in
	Problem    string  `json:"problem,omitempty"`    // why the region did not take its step
	Unreadable string  `json:"unreadable,omitempty"` // the step of a rejected item, if it could not be decoded
}

// Step is a transition of a session. Data is payload.data without session, serial, tier and previous.
type Step struct {
	To          string                  `json:"to"`
	Data        json.RawMessage         `json:"data"`
	Attachments []attachment.Attachment `json:"attachments,omitempty"` // attachments, whose digests are in Data

	Spent *budget.Amount `json:"-"` // data.spent of a step that is not in the outbox yet
}

// Proof is the result of a step.
type Proof struct {
	To      string `json:"to"`
	Digest  string `json:"digest"`
	Name    string `json:"name"` // name of the receipt's code
	Message string `json:"message,omitempty"`
	Index   *int64 `json:"index,omitempty"`   // index of the entry in the ledger
	Session string `json:"session,omitempty"` // in the ledger

	Verdict outcome.Verdict `json:"verdict,omitempty"` // if the step is a call
	Request int64           `json:"request,omitempty"` // entry of the call's approval request

	// These are from the receipt, and are never stored.
	Reason  string               `json:"-"` // of a refusal
	Ruling  outcome.RuleDecision `json:"-"`
	Earlier int64                `json:"-"` // the entry that the call retries or repeats, or 0
}

// Turn is the work of an agent between two prompts. Each turn has its own session in the ledger.
type Turn struct {
	CLI      string   `json:"cli"` // session of the CLI
	Number   int      `json:"number"`
	Over     bool     `json:"over"`
	Agent    string   `json:"agent,omitempty"` // agent_id of the agent that opens the turn's session
	Calls    int      `json:"calls,omitempty"`
	Failed   int      `json:"failed,omitempty"`
	Unknown  int      `json:"unknown,omitempty"` // calls that had not been seen to run
	Denied   int      `json:"denied,omitempty"`
	Withheld int      `json:"withheld,omitempty"`
	Denials  []Denial `json:"denials,omitempty"` // the latest ones
	Marks    []byte   `json:"marks,omitempty"`   // of the latest calls and edits
	Same     int      `json:"same,omitempty"`    // equal calls in a row

	Ledger LedgerSession `json:"ledger,omitzero"`

	Spent budget.Amount `json:"spent,omitzero"` // in all turns of the session
}

// LedgerSession is what the region will know about a turn's session once the outbox is submitted.
type LedgerSession struct {
	Open  bool        `json:"open,omitempty"`
	Tier  budget.Tier `json:"tier"`
	Calls int64       `json:"calls,omitempty"`
}

// IsEmpty reports whether no call was recorded in the turn.
func (t *Turn) IsEmpty() bool { return t.Denied+t.Withheld+t.Calls == 0 }

// Denial is a denied call, for the summary of its turn.
type Denial struct {
	Tool   string `json:"tool"`
	Rule   string `json:"rule,omitempty"`
	Reason string `json:"reason"`
}

// TurnSummary is a summary of the last turn in a project, for the next session there.
type TurnSummary struct {
	Project string   `json:"project"`
	At      string   `json:"at"`
	Denials []Denial `json:"denials"`
}

// Pause says why the items of an agent wait. Without an agent it holds for all items. Without a problem it ends the
// last pause.
type Pause struct {
	Agent   string    `json:"agent,omitempty"`
	Until   time.Time `json:"until,omitzero"`
	Problem string    `json:"problem,omitempty"`

	Denies bool   `json:"denies,omitempty"` // the cause does not end by itself, so the agent's calls are denied
	Final  bool   `json:"final,omitempty"`  // the items are sent again only under other terms
	Terms  string `json:"terms,omitempty"`  // under which the region refused
}
