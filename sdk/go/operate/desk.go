package operate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// OnceWithin is the time that an agent has to use an approval for one call.
const OnceWithin = time.Hour

// Limits of the calls in one state that a desk reads from its region.
const (
	PageCallsMax = 50  // for a person to read in full
	ListCallsMax = 500 // for a table, or under one id
)

// addedInFloodMax limits the calls that a machine adds to an incomplete list, because each costs a request.
const addedInFloodMax = 10

// Passphrase asks a person for the passphrase of a key.
type Passphrase = func() ([]byte, error)

// Desk lists and decides the calls that wait in one region, for one person. It is safe for concurrent use.
type Desk struct {
	Region *client.Client
	// Sender submits the decisions, and should wait until an election is over. If it is nil, Region does that.
	Sender *client.Client
	// Public is the person's key. If it is not known, the desk lists all that Region may read.
	Public *[32]byte
	// Open opens that key for one decision. Without it, the desk only lists.
	Open func(Passphrase) (pci.Signer, error)
	// All also lists the calls that need another key. Region must then be a reader's.
	All bool
	// Machine is nil unless the person's own agents work here.
	Machine Machine

	revealed atomic.Pointer[[]wire.Request] // what the key has read last
}

// Machine has the private side of the calls that agents make on the person's own machine.
type Machine interface {
	// Complete gives the listed calls of this machine their arguments. It adds at most addMax of its other calls, if
	// their ids begin with the digits.
	Complete(ctx context.Context, listed []Call, digits string, addMax int) []Call
	// Decided notes in the machine's log that the region has accepted a decision about a local call.
	Decided(call *Call, signer string, approved bool)
	// Withdraw ends the request and the approval of a local call, with its agent's key.
	Withdraw(ctx context.Context, call *Call) error
	// ApproveAlways signs a standing approval of a call's rule in its [Call.Project].
	ApproveAlways(ctx context.Context, call *Call, signer *Signer) error
	// Report sends the [Call.Excerpt] of a local call to the region.
	Report(ctx context.Context, call *Call, signer *Signer) error
}

// List has calls, oldest first.
type List struct {
	Calls []Call
	More  bool // the region has others, which may be older; see [client.Client.InboxPart]
}

// Waiting returns the waiting calls and the approved ones that have not run yet: all, or those that an id may name.
// countMax bounds each list that it reads from the region. If the region does not answer, Waiting returns the calls of
// this machine together with the error.
func (d *Desk) Waiting(ctx context.Context, id string, countMax int) (List, error) {
	digits, valid := digitsOf(id)
	if id != "" && !valid {
		return List{}, nil
	}

	list, err := d.list(ctx, digits, d.All, countMax)
	list.Calls = slices.DeleteFunc(list.Calls, func(call Call) bool { return !call.isOpen() })
	return list, err
}

func digitsOf(id string) (digits string, valid bool) {
	digits, _, _ = strings.Cut(id, "-")
	return digits, len(digits) >= wire.ShortIDDigits && strings.Trim(digits, "0123456789abcdef") == ""
}

// Find is [Find] among the calls that the person may read, also those that have been rejected or need another key.
func (d *Desk) Find(ctx context.Context, id string) (*Call, error) {
	digits, valid := digitsOf(id)
	if !valid {
		return Find(nil, id)
	}

	list, listErr := d.list(ctx, digits, d.Machine == nil, ListCallsMax)
	call, err := Find(list.Calls, id)
	if err != nil {
		return nil, cmp.Or(listErr, err)
	}
	return call, nil
}

// list returns the calls whose ids begin with some digits. With all, it includes those for other keys.
func (d *Desk) list(ctx context.Context, digits string, all bool, countMax int) (List, error) {
	list, err := d.read(ctx, client.Inbox{Approver: d.Public, Call: digits}, countMax)

	// Only a complete list of the person's calls tells which ones are for others.
	hasAllOwn := err == nil && !list.More
	if hasAllOwn && all && d.Public != nil {
		var others List
		others, err = d.read(ctx, client.Inbox{Call: digits}, countMax)
		list.addOthers(others)
	}

	if d.Machine != nil {
		list.complete(ctx, d.Machine, digits)

		// A laptop without an accepted key may list nothing, but still has its own calls.
		if lacksRole(err) {
			err = nil
		}
	}

	slices.SortStableFunc(list.Calls, func(a, b Call) int { return cmp.Compare(a.Asked, b.Asked) })
	return list, err
}

func (l *List) addOthers(all List) {
	l.More = all.More
	for _, call := range all.Calls {
		if !slices.ContainsFunc(l.Calls, func(own Call) bool { return own.Entry == call.Entry }) {
			call.NotYours = true
			l.Calls = append(l.Calls, call)
		}
	}
}

func (l *List) complete(ctx context.Context, machine Machine, digits string) {
	if !l.More {
		l.Calls = machine.Complete(ctx, l.Calls, digits, math.MaxInt)
		return
	}

	// A call that is missing from an incomplete list may still be the person's.
	listed := len(l.Calls)
	l.Calls = machine.Complete(ctx, l.Calls, digits, addedInFloodMax)
	for i := listed; i < len(l.Calls); i++ {
		l.Calls[i].NotYours = false
	}
}

// read reads an inbox. Without a call's id it leaves out the denials of the last day, which may be many.
func (d *Desk) read(ctx context.Context, wanted client.Inbox, countMax int) (list List, _ error) {
	// In this order, a call that is approved in between is not listed twice.
	states := []outcome.RequestState{outcome.RequestApproved, outcome.RequestWaiting}
	if wanted.Call != "" {
		states = []outcome.RequestState{""}
	}

	for _, state := range states {
		wanted.State = state
		requests, more, err := d.Region.InboxPart(ctx, wanted, countMax)
		if err != nil {
			return List{}, err
		}

		list.More = list.More || more
		for i := range requests {
			d.restoreText(&requests[i])
			list.Calls = append(list.Calls, Read(&requests[i]))
		}
	}
	return list, nil
}

// reveal reads the texts of a call, and those of the page's other calls, which then need no passphrase.
func (d *Desk) reveal(ctx context.Context, call *Call, signer *Signer) error {
	var revealed []wire.Request
	for _, wanted := range []client.Inbox{{Call: call.Call}, {State: outcome.RequestWaiting}} {
		wanted.Approver = d.Public
		wanted.Key = signer.sender.Key
		requests, _, err := signer.region.InboxPart(ctx, wanted, PageCallsMax)
		if err != nil {
			return err
		}
		revealed = append(revealed, requests...)
	}

	d.revealed.Store(&revealed)
	return nil
}

func lacksRole(err error) bool {
	problem, answered := errors.AsType[*wire.Problem](err)
	return answered && (problem.Status == http.StatusUnauthorized || problem.Status == http.StatusForbidden)
}

// restoreText completes a hidden request, if the key has read it before.
func (d *Desk) restoreText(request *wire.Request) {
	revealed := d.revealed.Load()
	if revealed == nil || !request.Hidden {
		return
	}

	for i := range *revealed {
		if known := &(*revealed)[i]; known.Entry == request.Entry && known.Call == request.Call {
			request.Hidden = known.Hidden
			request.Amounts = known.Amounts
			request.Salt = known.Salt
			request.Text = known.Text
			request.Memory = known.Memory
			request.Bound = known.Bound
			request.Attachments = known.Attachments
		}
	}
}

// Step is what a person does about a call.
type Step string

// The steps. All but [End] need the person's key.
const (
	Once   Step = "once"   // approve one attempt, within [OnceWithin]
	For    Step = "for"    // approve all attempts for some time
	Always Step = "always" // approve one attempt, and from then on its rule in [Call.Project]
	Deny   Step = "deny"   // reject it for a day
	Report Step = "report" // reject it, and report its [Call.Excerpt] as an injection
	End    Step = "end"    // end the request or the approval of a local call; the agent may ask again
	Reveal Step = "reveal" // read the arguments that the region hides from a laptop's key, which agents can use
)

func (s Step) rejects() bool { return s == Deny || s == Report }

// Decision is a step with its details.
type Decision struct {
	Step   Step
	For    time.Duration // with [For]
	Reason string        // with [Deny]; the agent learns it
}

// Check returns an error if a step is not possible for the call.
func (c *Call) Check(step Step) error {
	switch {
	case step == Report && c.Excerpt == "":
		return errors.New("this machine has no outside text for this call: deny it without a report")
	case step == Reveal, step.rejects() && c.State != outcome.RequestExpired:
		return nil
	case !c.isOpen():
		return fmt.Errorf("call %s is %s, and that is final: the agent can ask again after %s",
			c.ID, c.State, c.Until.Time().Local().Format("Jan 2 15:04"))
	case step == End && !c.Local:
		return errors.New("only the agent's own machine can withdraw a call: deny it instead")
	case step == End:
		return nil
	case step != Once && step != For && step != Always:
		return fmt.Errorf("%.20q is no decision", step)
	default:
		return c.checkApproval(step)
	}
}

func (c *Call) checkApproval(step Step) error {
	switch {
	case c.Warning != "":
		return errors.New(c.Warning)
	case c.NotYours && c.NeedsTeam():
		return fmt.Errorf("you cannot approve this call: it needs an approver in %s, whose owner is not %s",
			c.Needs(), c.Owner)
	case c.NotYours:
		return fmt.Errorf("you cannot approve this call: it needs %s", c.Needs())
	case c.Hidden:
		return errors.New("read the arguments of this call before you approve it")
	case step != Once && c.NeedsTeam():
		return fmt.Errorf("%s signs for one call at a time: approve it once", c.Needs())
	case step == Always && c.Project == "":
		return errors.New("a standing approval is for one rule in a project on this machine: approve this call once")
	default:
		return nil
	}
}

// Allows reports whether [Call.Check] passes.
func (c *Call) Allows(step Step) bool { return c.Check(step) == nil }

// Decide signs a decision about a call that the person has read, and waits until the region has recorded it. It passes
// on the errors of [Desk.Open], such as that of a wrong passphrase.
func (d *Desk) Decide(ctx context.Context, call *Call, decision Decision, ask Passphrase) error {
	if err := call.Check(decision.Step); err != nil {
		return err
	}
	if decision.Step == End {
		return d.Machine.Withdraw(ctx, call)
	}
	if call.Entry == 0 {
		return errors.New("the region does not answer, or does not have this call yet: " +
			"run `bizra up`, or `bizra status` to see why")
	}

	signer, err := d.Unlock(ctx, ask)
	if err != nil {
		return err
	}

	// The time limit begins only now, because Unlock may wait for a passphrase.
	ctx, cancel := withTimeLimit(ctx)
	defer cancel()

	if decision.Step == Reveal {
		return d.reveal(ctx, call, signer)
	}

	err = d.submit(ctx, call, decision, signer)
	if err == nil && call.Local {
		d.Machine.Decided(call, signer.ID(), !decision.Step.rejects())
	}
	if err != nil || decision.Step != Report {
		return err
	}

	if err := d.Machine.Report(ctx, call, signer); err != nil {
		return fmt.Errorf("the call is denied, but its report failed: run `bizra pattern report %s` (%w)", call.ID, err)
	}
	return nil
}

func (d *Desk) submit(ctx context.Context, call *Call, decision Decision, signer *Signer) error {
	if decision.Step.rejects() {
		return signer.reject(ctx, &call.Request, decision.Reason)
	}
	if decision.Step == Always {
		if err := d.Machine.ApproveAlways(ctx, call, signer); err != nil {
			return err
		}
	}

	approval := client.GrantFor(&call.Request, time.Now().Add(OnceWithin))
	if decision.Step == For {
		approval.Until = time.Now().Add(decision.For)
		approval.Once = false
	}
	return signer.Approve(ctx, approval)
}

// Desks are those of one person, who may have both a laptop and a login. They may be for the same region.
type Desks []*Desk

// Waiting joins the lists of all desks. After an error, it still returns the calls that are known.
func (all Desks) Waiting(ctx context.Context) (_ List, failed error) {
	joined := []Call{}
	more := false
	places := map[string]int{}
	for _, desk := range all {
		list, err := desk.Waiting(ctx, "", ListCallsMax)
		failed = errors.Join(failed, err)
		more = more || list.More

		calls := list.Calls
		for i := range calls {
			place, known := places[calls[i].Ref()]
			if !known {
				places[calls[i].Ref()] = len(joined)
				joined = append(joined, calls[i])
			} else if calls[i].isBetterThan(&joined[place]) {
				joined[place] = calls[i]
			}
		}
	}
	return List{Calls: joined, More: more}, failed
}

// Find is [Desk.Find] at the first desk that can approve the call, or else at the first that has it.
func (all Desks) Find(ctx context.Context, id string) (at *Desk, found *Call, failed error) {
	for _, desk := range all {
		call, err := desk.Find(ctx, id)
		switch {
		case err == nil && call.Allows(Once) && desk.Open != nil:
			return desk, call, nil
		case err == nil && found == nil:
			at = desk
			found = call
		case failed == nil || errors.Is(failed, ErrNotWaiting):
			failed = err
		}
	}

	if found == nil {
		return nil, nil, failed
	}
	return at, found, nil
}

func (c *Call) isBetterThan(other *Call) bool { return c.Allows(Once) && !other.Allows(Once) }
