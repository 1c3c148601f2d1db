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

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

// OneTimeApprovalTTL is how long an agent has to use a one-time approval.
const OneTimeApprovalTTL = time.Hour

// approvalLifetimeMax is the region's limit of 30 days, less an hour for clocks that differ.
const approvalLifetimeMax = 30*24*time.Hour - time.Hour

// Limits on the number of calls per state that an approver fetches from its region.
const (
	PageCallsMax = 50  // for display in full
	ListCallsMax = 500 // for a table, or a lookup by ID

	AllCalls = math.MaxInt // as many as a client reads, also of one agent
)

// localAdditionsMax limits the local calls that are added to an incomplete list, because each costs a request.
const localAdditionsMax = 10

// Passphrase prompts the user for a key's passphrase.
type Passphrase = func() ([]byte, error)

// Approver lists, approves, and denies pending calls in one region on behalf of one user. It is safe for concurrent
// use.
type Approver struct {
	Region *client.Client
	// Sender submits decisions and should wait out leader elections. If nil, Region is used.
	Sender *client.Client
	// Public is the user's public key. If it is unset, the approver lists every call that Region can read.
	Public *[32]byte
	// Open unlocks the key for one decision. If nil, the approver can only list calls.
	Open func(Passphrase) (pci.Signer, error)
	// All also lists calls that require a different key, as far as Region may read them.
	All bool
	// Workstation is nil unless the user's own agents run on this machine.
	Workstation Workstation
	// Personal is the same user with an approver's key, and may be nil. It decides instead wherever it may, because an
	// operator's key cannot approve for an owner or a team.
	Personal *Approver

	revealed atomic.Pointer[[]wire.Request] // the result of the last [RevealCall], with the hidden fields
}

// Workstation provides the private details of calls made by agents on the user's own machine.
type Workstation interface {
	// Complete fills in the arguments of the listed local calls. It also adds up to addMax other local calls whose IDs
	// start with the given digits.
	Complete(ctx context.Context, listed []PendingCall, digits string, addMax int) []PendingCall
	// Decided records in the local log that the region accepted a decision on a local call.
	Decided(call *PendingCall, signer string, approved bool)
	// Withdraw cancels a local call's request and approval, using the agent's key.
	Withdraw(ctx context.Context, call *PendingCall) error
	// ApproveAlways signs a standing approval of a call's rule in its [PendingCall.Project].
	ApproveAlways(ctx context.Context, call *PendingCall, signer *ApprovalSigner) error
	// Report sends the [PendingCall.Excerpt] of a local call to the region.
	Report(ctx context.Context, call *PendingCall, signer *ApprovalSigner) error
}

// PendingCalls is a list of calls, oldest first.
type PendingCalls struct {
	Calls []PendingCall
	More  bool // the region has more calls, possibly older; see [client.Client.InboxPage]
}

// Pending returns pending calls and approved calls that have not run yet, optionally filtered by ID. countMax limits
// each list fetched from the region. If the region does not respond, Pending returns the local calls along with the
// error.
func (a *Approver) Pending(ctx context.Context, id string, countMax int) (PendingCalls, error) {
	digits, valid := parseCallIDPrefix(id)
	if id != "" && !valid {
		return PendingCalls{}, nil
	}

	list, err := a.listCalls(ctx, digits, a.All, countMax)
	list.Calls = slices.DeleteFunc(list.Calls, func(call PendingCall) bool { return !call.isOpen() })
	return list, err
}

// parseCallIDPrefix returns the call ID prefix of an approval ID such as 5c1e90ab77d4-17. valid reports whether the
// prefix is hexadecimal and long enough.
func parseCallIDPrefix(id string) (digits string, valid bool) {
	digits, _, _ = strings.Cut(id, "-")
	return digits, len(digits) >= wire.ShortIDDigits && strings.Trim(digits, "0123456789abcdef") == ""
}

// Find is like [FindPendingCall] but searches the region's calls, including rejected ones. Without a [Workstation], it
// also searches the calls that require a different key, as far as the user can read them.
func (a *Approver) Find(ctx context.Context, id string) (*PendingCall, error) {
	digits, valid := parseCallIDPrefix(id)
	if !valid {
		return FindPendingCall(nil, id)
	}

	list, listErr := a.listCalls(ctx, digits, a.Workstation == nil, ListCallsMax)
	call, err := FindPendingCall(list.Calls, id)
	if err != nil {
		return nil, cmp.Or(listErr, err)
	}
	return call, nil
}

// listCalls returns the region's and the workstation's calls whose IDs begin with digits, oldest first. If withOthers
// is set, it also lists those that another key must approve.
func (a *Approver) listCalls(ctx context.Context, digits string, withOthers bool, countMax int) (PendingCalls, error) {
	list, err := a.readInbox(ctx, client.InboxQuery{Approver: a.Public, Call: digits}, countMax)

	// A call needs another key if it is missing from the user's own list, so that list must be complete.
	hasAllOwn := err == nil && !list.More
	if hasAllOwn && withOthers && a.Public != nil {
		var others PendingCalls
		others, err = a.readInbox(ctx, client.InboxQuery{Call: digits}, countMax)
		list.addCallsForOthers(others)

		// An approver's token may not read the calls of others, which is not an error.
		if isAccessDenied(err) {
			err = nil
		}
	}

	// Without its public key, the personal approver would take every call for its own.
	if err == nil && a.Personal != nil && a.Personal.Public != nil {
		var personal PendingCalls
		personal, err = a.readInbox(ctx, client.InboxQuery{Approver: a.Personal.Public, Call: digits}, countMax)
		list.markPersonalCalls(personal)
	}

	if a.Workstation != nil {
		list.addLocalCalls(ctx, a.Workstation, digits)

		// A workstation without an accepted key may list nothing, but still has its own calls.
		if isAccessDenied(err) {
			err = nil
		}
	}

	if err == nil && len(list.Calls) > 0 {
		list.markOutdated(ctx, a.Region)
	}

	slices.SortStableFunc(list.Calls, func(a, b PendingCall) int { return cmp.Compare(a.Asked, b.Asked) })
	return list, err
}

// addCallsForOthers adds the calls of an unfiltered list that l lacks, and marks them as NeedsOtherKey.
func (l *PendingCalls) addCallsForOthers(all PendingCalls) {
	l.More = all.More
	isOwn := l.entries()
	for _, call := range all.Calls {
		if !isOwn[call.Entry] {
			call.NeedsOtherKey = true
			l.Calls = append(l.Calls, call)
		}
	}
}

func (l *PendingCalls) entries() map[int64]bool {
	entries := make(map[int64]bool, len(l.Calls))
	for i := range l.Calls {
		entries[l.Calls[i].Entry] = true
	}
	return entries
}

// markOutdated marks the calls that lack the effect which their tool is now declared to have. An approval covers only
// the effects of its request.
func (l *PendingCalls) markOutdated(ctx context.Context, region *client.Client) {
	policy, err := region.Policy(ctx)
	if err != nil {
		return // the region checks the retry in any case
	}
	active, _, err := ParseLayers(policy)
	if err != nil {
		return
	}

	for i := range l.Calls {
		call := &l.Calls[i]
		hasDeclared := func(dryRun bool) bool {
			declared, isDeclared := active.Tools.Find(call.Tool).Effect(dryRun)
			covers := func(e effect.Effect) bool {
				return e.Does == declared.Does && e.What == declared.What && (e.Whole || !declared.Whole)
			}
			return !isDeclared || slices.ContainsFunc(call.Effects, covers)
		}
		if call.Entry != 0 && !hasDeclared(false) && !hasDeclared(true) {
			call.Outdated = "the tool's declaration has changed since this request, so an approval would not cover " +
				"the retry: the agent will ask again"
		}
	}
}

// markPersonalCalls marks the calls that are in the list of [Approver.Personal].
func (l *PendingCalls) markPersonalCalls(personal PendingCalls) {
	isPersonal := personal.entries()
	for i := range l.Calls {
		call := &l.Calls[i]
		call.isPersonal = isPersonal[call.Entry]
		call.NeedsOtherKey = call.NeedsOtherKey && !call.isPersonal
	}
}

// addLocalCalls fills in the arguments of the workstation's own calls, and adds those that the list lacks.
func (l *PendingCalls) addLocalCalls(ctx context.Context, workstation Workstation, digits string) {
	if !l.More {
		l.Calls = workstation.Complete(ctx, l.Calls, digits, math.MaxInt)
		return
	}

	// The list is incomplete, so the user may be able to approve a local call that is missing from it.
	listed := len(l.Calls)
	l.Calls = workstation.Complete(ctx, l.Calls, digits, localAdditionsMax)
	for i := listed; i < len(l.Calls); i++ {
		l.Calls[i].NeedsOtherKey = false
	}
}

// readInbox fetches the requests that match a query from the region. Unless the query names a call, it omits the
// rejected and expired requests of the last day, which may be many.
func (a *Approver) readInbox(ctx context.Context, query client.InboxQuery, countMax int) (list PendingCalls, _ error) {
	// In this order, a call that is approved in between is not listed twice.
	states := []outcome.RequestState{outcome.RequestApproved, outcome.RequestPending}
	if query.Call != "" {
		states = []outcome.RequestState{""}
	}

	for _, state := range states {
		query.State = state
		requests, more, err := a.Region.InboxPage(ctx, query, countMax)
		if err != nil {
			return PendingCalls{}, err
		}

		list.More = list.More || more
		for i := range requests {
			a.fillRevealedFields(&requests[i])
			list.Calls = append(list.Calls, NewPendingCall(&requests[i]))
		}
	}
	return list, nil
}

// revealArguments fetches a call's hidden fields with the approver's key, and caches them for later lists. It also
// fetches a page of other pending calls, which then need no passphrase.
func (a *Approver) revealArguments(ctx context.Context, call *PendingCall, signer *ApprovalSigner) error {
	var revealed []wire.Request
	for _, query := range []client.InboxQuery{{Call: call.Call}, {State: outcome.RequestPending}} {
		query.Approver = a.Public
		query.Key = signer.sender.Key
		requests, _, err := signer.region.InboxPage(ctx, query, PageCallsMax)
		if err != nil {
			return err
		}
		revealed = append(revealed, requests...)
	}

	a.revealed.Store(&revealed)
	return nil
}

// isAccessDenied reports whether a node responded with HTTP 401 or 403.
func isAccessDenied(err error) bool {
	problem, isProblem := errors.AsType[*wire.Problem](err)
	return isProblem && (problem.Status == http.StatusUnauthorized || problem.Status == http.StatusForbidden)
}

// fillRevealedFields copies a request's hidden fields from the cache of [Approver.revealArguments], if they are there.
func (a *Approver) fillRevealedFields(request *wire.Request) {
	revealed := a.revealed.Load()
	if revealed == nil || !request.Hidden {
		return
	}

	for i := range *revealed {
		if known := &(*revealed)[i]; known.Entry == request.Entry && known.Call == request.Call {
			request.Hidden = known.Hidden
			request.Amounts = known.Amounts
			request.Key = known.Key
			request.Salt = known.Salt
			request.Text = known.Text
			request.Memory = known.Memory
			request.Bound = known.Bound
			request.Attachments = known.Attachments
		}
	}
}

// Choice is the action that an approver takes on a call.
type Choice string

// Choice values. All except [EndApproval] require the approver's key.
const (
	ApproveOnce   Choice = "once"   // approve one attempt, within [OneTimeApprovalTTL]
	ApproveFor    Choice = "for"    // approve all attempts for a limited time
	ApproveAlways Choice = "always" // approve one attempt, and always approve its rule in [PendingCall.Project]
	DenyCall      Choice = "deny"   // reject its request
	ReportCall    Choice = "report" // reject it, and report its [PendingCall.Excerpt] as an injection
	EndApproval   Choice = "end"    // withdraw a local call's request or approval; the agent may request it again
	RevealCall    Choice = "reveal" // show arguments hidden from the workstation key, which agents can use
)

func (c Choice) isRejection() bool { return c == DenyCall || c == ReportCall }

// Decision is a [Choice] and its parameters.
type Decision struct {
	Choice Choice
	For    time.Duration // with [ApproveFor]
	Reason string        // for the audit log; with [DenyCall], also shown to the agent
}

// Check returns an error if the choice is not valid for the call.
func (c *PendingCall) Check(choice Choice) error {
	switch {
	case choice == ReportCall && c.Excerpt == "":
		return errors.New("this machine has no untrusted input to report for this call: deny it without a report")
	case choice == RevealCall, choice.isRejection() && c.State != outcome.RequestExpired:
		return nil
	case !c.isOpen():
		return fmt.Errorf("call %s is %s, which is final: the agent can request approval again after %s",
			c.ID, c.State, c.Until.Time().Local().Format("Jan 2 15:04"))
	case choice == EndApproval && !c.Local:
		return errors.New("only the agent's own machine can withdraw a call: deny it instead")
	case choice == EndApproval:
		return nil
	case choice != ApproveOnce && choice != ApproveFor && choice != ApproveAlways:
		return fmt.Errorf("unknown decision %.20q", choice)
	default:
		return c.checkApproval(choice)
	}
}

// checkApproval returns an error that says why the user cannot approve the call in the chosen way, or nil.
func (c *PendingCall) checkApproval(choice Choice) error {
	switch {
	case c.Warning != "":
		return errors.New(c.Warning)
	case c.NeedsOtherKey && c.NeedsTeam():
		return fmt.Errorf("you cannot approve this call: it requires %s; the agent's owner, %s, cannot sign for a "+
			"team, but `bizra invite approver --name NAME --owner NAME --teams TEAM` adds a member",
			c.Needs(), describe.OwnerName(c.Owner))
	case c.NeedsOtherKey:
		return fmt.Errorf("you cannot approve this call: it requires %s", c.Needs())
	case c.Hidden:
		return errors.New("review this call's arguments before approving it")
	case choice != ApproveOnce && c.NeedsTeam():
		return fmt.Errorf("%s must approve each call individually: approve this call once", c.Needs())
	case choice != ApproveOnce && effect.MovesMoney(c.Effects):
		return errors.New("an approval of a payment is single-use: approve this call once")
	case choice == ApproveAlways && c.Project == "":
		return errors.New("a standing approval covers only one rule in a local project: approve this call once")
	default:
		return nil
	}
}

// Allows reports whether [PendingCall.Check] passes.
func (c *PendingCall) Allows(choice Choice) bool { return c.Check(choice) == nil }

// Decide signs a decision on a call that the user has reviewed and waits for the region to record it. It returns any
// error from [Approver.Open], such as an incorrect passphrase.
func (a *Approver) Decide(ctx context.Context, call *PendingCall, decision Decision, ask Passphrase) error {
	if err := call.Check(decision.Choice); err != nil {
		return err
	}
	if decision.Choice == EndApproval {
		return a.Workstation.Withdraw(ctx, call)
	}
	if call.Entry == 0 {
		return errors.New("the region is not responding or has not received this call yet: " +
			"run `bizra status` for details")
	}

	if call.isPersonal && a.Personal != nil {
		return a.Personal.Decide(ctx, call, decision, ask)
	}

	signer, err := a.Unlock(ctx, ask)
	if err != nil {
		return err
	}

	// The time limit begins only now, because Unlock may wait for a passphrase.
	ctx, cancel := withRegionTimeout(ctx)
	defer cancel()

	if decision.Choice == RevealCall {
		return a.revealArguments(ctx, call, signer)
	}

	err = a.submitDecision(ctx, call, decision, signer)
	if err == nil && call.Local && (len(call.Missing) < 2 || decision.Choice.isRejection()) {
		a.Workstation.Decided(call, signer.ID(), !decision.Choice.isRejection())
	}
	if err != nil || decision.Choice != ReportCall {
		return err
	}

	if err := a.Workstation.Report(ctx, call, signer); err != nil {
		return fmt.Errorf("call denied, but the report failed: run `bizra pattern report %s` (%w)", call.ID, err)
	}
	return nil
}

// submitDecision signs and submits a rejection or an approval. For [ApproveAlways], it first submits the standing
// approval.
func (a *Approver) submitDecision(
	ctx context.Context, call *PendingCall, decision Decision, signer *ApprovalSigner,
) error {
	if decision.Choice.isRejection() {
		return signer.reject(ctx, &call.Request, decision.Reason)
	}
	if decision.Choice == ApproveAlways {
		if err := a.Workstation.ApproveAlways(ctx, call, signer); err != nil {
			return err
		}
	}

	approval := client.GrantFor(&call.Request, time.Now().Add(OneTimeApprovalTTL))
	approval.Reason = decision.Reason

	// A signature must last while others can still sign, and then leave the agent its time.
	if len(call.Missing) > 1 {
		latest := time.Now().Add(approvalLifetimeMax)
		ends := []time.Time{call.Until.Time().Add(OneTimeApprovalTTL), latest}
		approval.Until = slices.MinFunc(ends, time.Time.Compare)
	}
	if decision.Choice == ApproveFor {
		approval.Until = time.Now().Add(decision.For)
		approval.Once = false
	}
	return signer.Approve(ctx, approval)
}

// Approvers holds the approvers of one user, who may have both a workstation and a login, possibly for the same region.
type Approvers []*Approver

// Pending merges the lists of all approvers. On error, it still returns the calls that it found.
func (all Approvers) Pending(ctx context.Context) (_ PendingCalls, errs error) {
	merged := []PendingCall{}
	more := false
	indexByID := map[string]int{}
	for _, approver := range all {
		list, err := approver.Pending(ctx, "", ListCallsMax)
		errs = errors.Join(errs, err)
		more = more || list.More

		calls := list.Calls
		for i := range calls {
			index, known := indexByID[calls[i].ID]
			if !known {
				indexByID[calls[i].ID] = len(merged)
				merged = append(merged, calls[i])
			} else if calls[i].isMoreApprovableThan(&merged[index]) {
				merged[index] = calls[i]
			}
		}
	}
	return PendingCalls{Calls: merged, More: more}, errs
}

// FindLocal returns a pending or approved call of this machine, in order to withdraw it. Unlike [Approvers.Find], it
// ignores the entry index in the ID, because a withdrawal signs no arguments and must work while the region is down.
func (all Approvers) FindLocal(ctx context.Context, id string) (*Approver, *PendingCall, bool) {
	for _, approver := range all {
		list, _ := approver.Pending(ctx, id, ListCallsMax) // it has the local calls even after an error
		if at := slices.IndexFunc(list.Calls, func(call PendingCall) bool { return call.Local }); at >= 0 {
			return approver, &list.Calls[at], true
		}
	}
	return nil, nil, false
}

// Find is like [Approver.Find]. It uses the first approver that can approve the call or, failing that, the first that
// finds it.
func (all Approvers) Find(ctx context.Context, id string) (foundBy *Approver, found *PendingCall, findErr error) {
	for _, approver := range all {
		call, err := approver.Find(ctx, id)
		hasKey := approver.Open != nil
		switch {
		case err == nil && call.Allows(ApproveOnce) && hasKey:
			return approver, call, nil
		case err == nil && found == nil:
			foundBy = approver
			found = call
		// The error counts only if no approver finds the call. Any other error replaces "not pending".
		case findErr == nil || errors.Is(findErr, ErrNotPending):
			findErr = err
		}
	}

	if found == nil {
		return nil, nil, findErr
	}
	return foundBy, found, nil
}

// isMoreApprovableThan reports whether the user can approve c, but not other.
func (c *PendingCall) isMoreApprovableThan(other *PendingCall) bool {
	return c.Allows(ApproveOnce) && !other.Allows(ApproveOnce)
}
