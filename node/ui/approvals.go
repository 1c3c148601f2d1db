package ui

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"html/template"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/keyfile"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

// Approvals lists and decides the calls that wait for a person. [operate.Approver] describes the methods.
type Approvals interface {
	Pending(ctx context.Context, id string, countMax int) (operate.PendingCalls, error)
	Decide(ctx context.Context, call *operate.PendingCall, decision operate.Decision, ask operate.Passphrase) error
}

var (
	errChanged    = errors.New("this call changed after the page loaded, so no decision was recorded: review it again")
	errNotWaiting = errors.New("this call is no longer pending")
)

type approvalsPage struct {
	Lead, Text   string
	Fault        string // of the list, or of a decision whose form is no longer shown
	Asks         []approvalCard
	More         bool // the region has more calls than a client reads
	Approved     []approvalCard
	MoreApproved int
	Confirmed    *confirmation // of the decision that has led here, or nil
	Decides      bool          // the page has buttons
	NoPassphrase bool
	Flags        string       // options with which a command reaches this node
	Place        template.URL // see [placeOf]

	// Only for the list.
	IsList               bool
	Search               string
	First, Last, Matches int    // the numbers of the cards, among those that match
	Previous, Next       string // addresses
}

// draftDecision is a decision that a person has begun: on which call, and what went wrong with it.
type draftDecision struct {
	id, digest string
	step       operate.Choice
	reason     string
	fault      string
}

// approvalCard is a waiting call, with the current step of the person's decision.
type approvalCard struct {
	*operate.PendingCall

	Title       []piece // the call
	IsCommand   bool    // the title is a shell command, which does not name its tool
	Since, Left string
	LeftPercent int
	Claim       string
	Repeat      string             // says which equal calls have run
	Others      []operate.Argument // those that are not in the title
	Touches     []affectedTarget
	Final       bool           // the call cannot be undone
	Doubtful    bool           // the page does not suggest approving it
	Step        operate.Choice // "" until the person presses a button
	Typed       string         // the reason, after a wrong passphrase
	Fault       string
}

// affectedTarget is something that the call would affect.
type affectedTarget struct {
	Text  string
	Final bool // it cannot be undone
}

const approvedFor = time.Hour // unless the approval is for one attempt

func (h *Handler) listPending(q *request, id string) (operate.PendingCalls, error) {
	countMax := operate.PageCallsMax // the other pages need only their badge
	if strings.HasPrefix(q.URL.Path, "/approvals") {
		countMax = operate.AllCalls
	}

	if h.cfg.Approvals != nil {
		return h.cfg.Approvals.Pending(q.Context(), id, countMax)
	}
	onlyReads := operate.Approver{Region: h.cfg.Region.WithToken(q.token)}
	return onlyReads.Pending(q.Context(), id, countMax)
}

func parseDraftDecision(r *http.Request) draftDecision {
	return draftDecision{
		id:     r.PathValue("id"),
		digest: r.FormValue("digest"),
		step:   operate.Choice(r.FormValue("step")),
		reason: strings.Join(strings.Fields(r.PostFormValue("reason")), " "), // it is shown on one line
	}
}

// find returns the call that the person has seen. An agent can replace its request by another under the same call ID.
func (b *draftDecision) find(calls []operate.PendingCall) (*operate.PendingCall, error) {
	missing := errNotWaiting
	for i := range calls {
		if !strings.HasPrefix(b.id, wire.ShortID(calls[i].Call)) {
			continue
		}

		// While the region is down, a call lacks its entry. To end its approval must work even then, and signs nothing.
		endsLocal := b.step == operate.EndApproval && calls[i].Local
		if (calls[i].ID == b.id && calls[i].Digest() == b.digest) || endsLocal {
			return &calls[i], nil
		}
		missing = errChanged
	}
	return nil, missing
}

func (h *Handler) showApprovals(q *request) (*content, error) {
	begun := parseDraftDecision(q.Request)
	return h.approvalsContent(q, &begun)
}

// chosenCall asks for the call of a decision by its id, because a flood may keep it out of the list.
func (h *Handler) chosenCall(q *request, begun *draftDecision) (*operate.PendingCall, error) {
	if begun.id == "" {
		return nil, errNotWaiting
	}
	list, listErr := h.listPending(q, begun.id)

	// An address without a digest comes from elsewhere, so the person has seen nothing yet that could have changed.
	isFirstLook := begun.digest == "" && q.Method != http.MethodPost
	if call, err := operate.FindPendingCall(list.Calls, begun.id); err == nil && isFirstLook {
		return call, nil
	}

	call, err := begun.find(list.Calls)
	if err != nil {
		return nil, cmp.Or(listErr, err)
	}
	return call, nil
}

func asSentence(err error) string {
	return format.Capitalize(strings.TrimSuffix(err.Error(), ".")) + "."
}

// approvalsContent shows the waiting calls. During a decision it shows only that call, so that the form cannot be taken
// for that of its neighbor.
func (h *Handler) approvalsContent(req *request, begun *draftDecision) (*content, error) {
	list, err := req.waiting()
	if err != nil && len(list.Calls) == 0 {
		return nil, err
	}

	page := &approvalsPage{Fault: begun.fault, Decides: h.cfg.Approvals != nil, NoPassphrase: h.cfg.NoPassphrase}
	page.Flags, page.Place = req.logFlags, placeOf(req.Request)
	page.Confirmed = h.confirmations.find(req.URL.Query().Get("decided"))
	shown := &content{page: "approvals", title: "Approvals", data: page}
	page.setHeadline(req.pendingCount())
	if err != nil && page.Fault == "" {
		page.Fault = "Some calls may be missing. " + h.cfg.Unreachable + " " + asSentence(err)
	}

	// The Back button or an old link can lead to a call that is already approved. It can still be denied.
	chosen, err := h.chosenCall(req, begun)
	isDenying := begun.step == operate.DenyCall || begun.step == operate.ReportCall
	if err == nil && chosen.Approved() && (!isDenying || !chosen.Allows(begun.step)) {
		err = fmt.Errorf("call %s has already been approved", chosen.ID)
	}
	if err != nil {
		if begun.id != "" && page.Fault == "" {
			page.Fault = asSentence(err)
		}
		page.More, page.IsList = list.More, true
		page.addCalls(req, list.Calls)
		shown.isEmpty = len(list.Calls) == 0 && begun.id == "" && page.Confirmed == nil
		return shown, nil
	}

	if chosen.Approved() {
		page.Lead = "This call is approved."
		page.Text = "Denying it stops the agent from using the approval."
	}

	card := newApprovalCard(req, chosen)
	if page.Decides && chosen.Allows(begun.step) {
		card.Step = begun.step
		card.Typed = begun.reason
		card.Fault = begun.fault
		page.Fault = ""
	}
	page.Asks = []approvalCard{card}
	return shown, nil
}

func (p *approvalsPage) setHeadline(waiting badge) {
	switch waiting.Count {
	case 0:
		p.Lead = "No pending approvals."
	case 1:
		p.Lead = "1 call is pending approval."
		p.Text = "It has not run. The agent can retry the call once it is approved."
	default:
		p.Lead = formatNumber(int64(waiting.Count)) + " calls are pending approval."
		if waiting.More {
			p.Lead = "At least " + p.Lead
		}
		p.Text = "They have not run. An agent can retry its call once it is approved."
	}
}

// newApprovalCard prepares a waiting call for the person who decides it.
func newApprovalCard(req *request, waiting *operate.PendingCall) approvalCard {
	asked := waiting.Asked.Time()
	question := approvalCard{PendingCall: waiting, Since: req.formatTime(asked.Format(time.RFC3339))}
	question.Repeat = describe.EqualCalls(waiting.Equal, req.now)
	question.addCall()
	question.addEffects()

	hasRun := waiting.Equal != nil && !waiting.Equal.Unknown
	question.Doubtful = question.Final || waiting.Origins != "" || waiting.Outdated != "" || hasRun

	left := waiting.Until.Time().Sub(req.now)
	question.Left = format.Duration(max(left, 0))
	if whole := waiting.Until.Time().Sub(asked); whole > 0 {
		question.LeftPercent = int(100 * left / whole)
	}
	return question
}

// addCall makes the call the card's title, as in the audit log. An approver must see every argument in full, so those
// that do not fit are listed below the title.
func (c *approvalCard) addCall() {
	isShell := format.IsShell(c.Tool)
	c.IsCommand = isShell && slices.ContainsFunc(c.Input, func(arg operate.Argument) bool {
		return arg.Name == "command"
	})

	title := format.Word(c.Tool)
	for _, arg := range c.Input {
		switch longer := title + " " + arg.Name + "=" + quoteValue(arg.Text); {
		case isShell && arg.Name == "command":
			title = arg.Text
		case isShell && arg.Name == "description":
			c.Claim = arg.Text
		case !isShell && len(longer) <= titleBytesMax && !strings.Contains(arg.Text, "\n"):
			title = longer
		default:
			c.Others = append(c.Others, arg)
		}
	}
	if !isShell {
		title += formatNestedAmounts(c.Others)
	}

	c.Title = splitCommand(title, "")

	// Short arguments come next after amounts, so that the name of a file is before its content.
	rank := func(arg operate.Argument) int {
		if format.IsAmount(arg.Name) && len(arg.Text) <= titleBytesMax {
			return -1
		}
		return len(arg.Text)
	}
	slices.SortStableFunc(c.Others, func(x, y operate.Argument) int { return rank(x) - rank(y) })
}

// formatNestedAmounts returns the short amounts within the arguments, each after a space.
func formatNestedAmounts(arguments []operate.Argument) (text string) {
	for _, arg := range arguments {
		for _, amount := range operate.NestedAmounts(arg) {
			if word := " " + amount.Name + "=" + quoteValue(amount.Text); len(word) <= titleBytesMax {
				text += word
			}
		}
	}
	return text
}

// quoteValue quotes the text of an argument if it could pass for several arguments. JSON shows where it ends.
func quoteValue(text string) string {
	if json.Valid([]byte(text)) {
		return text
	}
	return format.Word(text)
}

// addEffects lists what the call would do, the most severe effect first.
func (c *approvalCard) addEffects() {
	for _, e := range slices.SortedStableFunc(slices.Values(c.Effects), effect.BySeverity) {
		target := affectedTarget{Text: format.Capitalize(e.String()), Final: e.Does == effect.Delete && e.Lost}
		c.Final = c.Final || target.Final

		// Different effects can have the same description.
		at := slices.IndexFunc(c.Touches, func(listed affectedTarget) bool { return listed.Text == target.Text })
		if at < 0 {
			c.Touches = append(c.Touches, target)
		} else if target.Final {
			c.Touches[at].Final = true
		}
	}
}

const (
	bodyBytesMax = 8 << 10
	triesMax     = 5 // wrong passphrases
	triesWindow  = 10 * time.Minute
)

// passphraseLimiter counts wrong passphrases, so that nobody can find the right one by guessing.
type passphraseLimiter struct {
	mu    sync.Mutex
	wrong []time.Time
}

// allow reports whether another passphrase may be tried. It counts the attempt as wrong until
// [passphraseLimiter.recordSuccess] is called.
func (t *passphraseLimiter) allow() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for len(t.wrong) > 0 && time.Since(t.wrong[0]) > triesWindow {
		t.wrong = t.wrong[1:]
	}
	if len(t.wrong) >= triesMax {
		return false
	}
	t.wrong = append(t.wrong, time.Now())
	return true
}

func (t *passphraseLimiter) recordSuccess() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.wrong = t.wrong[:max(len(t.wrong)-1, 0)]
}

func (h *Handler) handleDecision(w http.ResponseWriter, r *http.Request) {
	if h.cfg.Approvals == nil {
		h.serve(w, r, func(*request) (*content, error) { return nil, errNoPage })
		return
	}

	r.Body = http.MaxBytesReader(w, r.Body, bodyBytesMax)
	begun := parseDraftDecision(r)
	call, err := h.submitDecision(r, &begun)
	if err == nil {
		next := "/approvals/" + url.PathEscape(call.ID)
		if begun.step != operate.RevealCall {
			next = "/approvals?decided=" + h.confirmations.add(call, begun.step) + string(placeOf(r))
		}
		http.Redirect(w, r, next, http.StatusSeeOther)
		return
	}

	begun.fault = asSentence(err)
	h.serve(w, r, func(q *request) (*content, error) {
		c, err2 := h.approvalsContent(q, &begun)
		if err2 == nil {
			c.status = http.StatusUnprocessableEntity
		}
		return c, err2
	})
}

var errTries = errors.New(
	"too many incorrect passphrases: wait 10 minutes, or run `bizra approve` in a terminal")

func (h *Handler) submitDecision(r *http.Request, begun *draftDecision) (*operate.PendingCall, error) {
	list, listErr := h.cfg.Approvals.Pending(r.Context(), begun.id, operate.PageCallsMax)
	call, err := begun.find(list.Calls)
	if err != nil {
		return nil, cmp.Or(listErr, err)
	}

	asked := false
	passphrase := func() ([]byte, error) {
		asked = h.tries.allow()
		if !asked {
			return nil, errTries
		}
		return []byte(r.PostFormValue("passphrase")), nil
	}

	decision := operate.Decision{Choice: begun.step, For: approvedFor, Reason: begun.reason}
	err = h.cfg.Approvals.Decide(r.Context(), call, decision, passphrase)
	if errors.Is(err, keyfile.ErrPassphrase) {
		return nil, keyfile.ErrPassphrase // without the path of the key
	}
	if asked {
		h.tries.recordSuccess()
	}
	return call, err
}

func (q *request) pendingCount() badge {
	list, _ := q.waiting() // the approvals page shows the error
	waiting := badge{More: list.More, at: time.Now(), user: q.credentials()}
	for i := range list.Calls {
		if !list.Calls[i].Approved() {
			waiting.Count++
		}
	}
	return waiting
}

// badge caches one user's number of pending approvals.
type badge struct {
	Count int
	More  bool // not all calls were counted
	at    time.Time
	user  string // see [request.credentials]
}

// credentials returns what distinguishes the users of a node.
func (q *request) credentials() string { return q.token + "\n" + q.Header.Get("Cookie") }

const badgeValid = 5 * time.Second

// badgeOf returns the badge of a page. An inbox includes its attachments, which is too much to read for every page.
func (h *Handler) badgeOf(q *request, page string) badge {
	last := h.badge.Load()
	if page == "approvals" || last == nil || last.user != q.credentials() || time.Since(last.at) > badgeValid {
		last = new(q.pendingCount())
		h.badge.Store(last)
	}
	return *last
}
