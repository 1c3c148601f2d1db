package approver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/bizra/bizra/fsm/outcome"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// OnceWithin is the time that an agent has to use an approval for one call.
const OnceWithin = time.Hour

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
	// Complete gives the listed calls of this machine their arguments. It adds its other calls, if their ids begin with
	// the digits.
	Complete(ctx context.Context, listed []Call, digits string) []Call
	// Decided notes in the machine's log that the region has accepted a decision about a local call.
	Decided(call *Call, signer string, approved bool)
	// Withdraw ends the request and the approval of a local call, with its agent's key.
	Withdraw(ctx context.Context, call *Call) error
	// ApproveAlways signs a standing approval of a call's rule in its [Call.Project].
	ApproveAlways(ctx context.Context, call *Call, signer *Signer) error
}

// Waiting returns the waiting calls and the approved ones that have not run yet, oldest first. If the region does not
// answer, it returns those of this machine together with the error.
func (d *Desk) Waiting(ctx context.Context) ([]Call, error) {
	calls, err := d.list(ctx, "", d.All)
	return slices.DeleteFunc(calls, func(call Call) bool { return !call.isOpen() }), err
}

// Find is [Find] among the calls that the person may read, also those that have been rejected or need another key.
func (d *Desk) Find(ctx context.Context, id string) (*Call, error) {
	digits, _, _ := strings.Cut(id, "-")
	if len(digits) < wire.ShortIDDigits || strings.Trim(digits, "0123456789abcdef") != "" {
		return Find(nil, id)
	}

	calls, listErr := d.list(ctx, digits, d.Machine == nil)
	call, err := Find(calls, id)
	if err != nil {
		return nil, cmp.Or(listErr, err)
	}
	return call, nil
}

// list returns the calls whose ids begin with some digits. With all, it includes those for other keys.
func (d *Desk) list(ctx context.Context, digits string, all bool) ([]Call, error) {
	requests, err := d.requests(ctx, d.Public, digits)
	own := make(map[int64]bool, len(requests))
	for i := range requests {
		own[requests[i].Entry] = true
	}
	if err == nil && all && d.Public != nil {
		requests, err = d.requests(ctx, nil, digits)
	}

	calls := make([]Call, len(requests))
	for i := range requests {
		d.restoreText(&requests[i])
		calls[i] = Read(&requests[i])
		calls[i].NotYours = !own[requests[i].Entry]
	}
	if d.Machine == nil {
		return calls, err
	}

	// A laptop without an accepted key may list nothing, but still has its own calls.
	if lacksRole(err) {
		err = nil
	}
	calls = d.Machine.Complete(ctx, calls, digits)
	slices.SortStableFunc(calls, func(a, b Call) int { return cmp.Compare(a.Asked, b.Asked) })
	return calls, err
}

// requests reads an inbox. Without digits it leaves out the denials of the last day, which may be many.
func (d *Desk) requests(ctx context.Context, key *[32]byte, digits string) ([]wire.Request, error) {
	if digits != "" {
		return d.Region.Inbox(ctx, client.Inbox{Approver: key, Call: digits})
	}

	// In this order, a call that is approved in between is not listed twice.
	approved, err := d.Region.Inbox(ctx, client.Inbox{Approver: key, State: outcome.RequestApproved})
	if err != nil {
		return nil, err
	}
	waiting, err := d.Region.Inbox(ctx, client.Inbox{Approver: key, State: outcome.RequestWaiting})
	return append(waiting, approved...), err
}

func lacksRole(err error) bool {
	problem, answered := errors.AsType[*client.Problem](err)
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
	End    Step = "end"    // end the request or the approval of a local call; the agent may ask again
	Reveal Step = "reveal" // read the arguments that the region hides from a laptop's key, which agents can use
)

// Decision is a step with its details.
type Decision struct {
	Step   Step
	For    time.Duration // with [For]
	Reason string        // with [Deny]; the agent learns it
}

// Check returns an error if a step is not possible for the call.
func (c *Call) Check(step Step) error {
	switch {
	case step == Reveal, step == Deny && c.State != outcome.RequestExpired:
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
		requests, err := signer.region.Inbox(ctx, client.Inbox{Approver: d.Public, Key: signer.sender.Key})
		d.revealed.Store(&requests)
		return err
	}

	err = d.submit(ctx, call, decision, signer)
	if err == nil && call.Local {
		d.Machine.Decided(call, signer.ID(), decision.Step != Deny)
	}
	return err
}

func (d *Desk) submit(ctx context.Context, call *Call, decision Decision, signer *Signer) error {
	if decision.Step == Deny {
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
func (all Desks) Waiting(ctx context.Context) (joined []Call, failed error) {
	joined = []Call{}
	places := map[string]int{}
	for _, desk := range all {
		calls, err := desk.Waiting(ctx)
		failed = errors.Join(failed, err)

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
	return joined, failed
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
