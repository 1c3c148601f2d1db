package page

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire/describe"
)

// Approvals manages the calls of this machine that wait for a person.
type Approvals interface {
	// Waiting returns the waiting calls and the approved calls that have not run yet, the oldest first.
	Waiting(ctx context.Context) ([]Waiting, error)
	// Approve signs an approval of a call. If d is 0, it is valid for one attempt, otherwise for all attempts within d.
	// If the passphrase is wrong, the error matches [ErrPassphrase]. If the call no longer has this [Waiting.Digest],
	// it matches [ErrChanged].
	Approve(ctx context.Context, id, digest string, d time.Duration, passphrase []byte) error
	// Refuse rejects a waiting call, or ends its approval. It checks the digest like Approve.
	Refuse(ctx context.Context, id, digest string) error
}

// Always is the duration that approves one attempt of a call, and from then on its rule in [Waiting.Project].
const Always time.Duration = -1

// Errors of [Approvals].
var (
	ErrPassphrase = errors.New("the passphrase is wrong")
	ErrChanged    = errors.New("this call has changed since the page showed it, so nothing was decided: read it again")
	ErrNotWaiting = errors.New("this call is no longer waiting")
)

// Waiting is a call that waits for a person.
type Waiting struct {
	ID, Agent, Folder, Tool string
	Project                 string     // "" if the folder no longer exists
	Input                   []Argument // complete, because the end of a command can matter more than its beginning
	Effects                 []effect.Effect
	Rule, Message           string
	At, Ends                time.Time // Ends is when the request or its approval expires
	Approved, Once          bool
	Digest                  string // of the whole call; every link and form of a decision has it
	Warning                 string // why the call must not be approved, or what is wrong with its approval
}

// Argument is one argument of the call.
type Argument struct{ Name, Text string }

type approvalsPage struct {
	Lead, Text string
	Fault      string // of a decision whose form is no longer shown
	Asks       []ask
	Approved   []ask
	Elsewhere  []row // calls that wait on other machines
}

// ask is a waiting call, with the current step of the person's decision.
type ask struct {
	Waiting
	Title, Since, Left string
	LeftPercent        int
	Command            []piece
	Claim              string
	Others             []argument
	Touches            []touch
	Final              bool   // the call cannot be undone, so the page does not suggest approving it
	Step               string // "", "once", "hour", "always" or "deny"
	Fault              string
}

type argument struct {
	Name string
	Text []piece
}

// touch is something that the call would affect.
type touch struct{ Text, Note, Class string }

const approvedFor = time.Hour // unless the approval is for one attempt

func (h *Handler) approvals(q *request) (*content, error) {
	return h.approvalsContent(q, q.PathValue("id"), q.URL.Query().Get("digest"), q.URL.Query().Get("step"), "")
}

// approvalsContent shows all waiting calls. For the call with this id, it shows the given step of the decision,
// unless the person began the decision on a call with another digest.
func (h *Handler) approvalsContent(q *request, id, digest, step, fault string) (*content, error) {
	page := &approvalsPage{Fault: fault}
	shown := &content{page: "approvals", title: "Approvals", data: page}
	if h.cfg.Approvals == nil {
		return shown, h.elsewhere(q, page)
	}

	all, err := h.cfg.Approvals.Waiting(q.Context())
	if err != nil {
		return nil, err
	}

	for _, w := range all {
		a := newAsk(q, w)
		switch {
		case w.ID != id, w.Approved, w.Warning != "" && step != "deny":
			// No step is shown for another call or an approved one. A call with a warning can only be denied.
		case digest != "" && digest != w.Digest:
			page.Fault = format.Capital(ErrChanged.Error()) + "."
		default:
			a.Step = step
			a.Fault = fault
			page.Fault = ""
		}

		if w.Approved {
			page.Approved = append(page.Approved, a)
		} else {
			page.Asks = append(page.Asks, a)
		}
	}

	switch n := len(page.Asks); n {
	case 0:
		page.Lead = "Nothing waits for a person."
	case 1:
		page.Lead = "One call waits for a person."
		page.Text = "It has not run. The agent continues with other work, and may repeat the call after you approve it."
	default:
		page.Lead = format.Number(int64(n)) + " calls wait for a person."
		page.Text = "They have not run. The agents continue with other work, and may repeat a call after " +
			"you approve it."
	}

	return shown, nil
}

// elsewhere lists waiting calls of other machines. They can be approved only there.
func (h *Handler) elsewhere(q *request, p *approvalsPage) error {
	list, err := q.calls.List(q.Context(), client.ActivityQuery{
		Decision: client.CallWaiting,
		Since:    q.now.Add(-24 * time.Hour),
		Limit:    rowsMax,
	})
	if err != nil {
		return err
	}

	p.Lead = "Nothing waits for a person."
	if list.Behind != nil {
		p.Lead = "No waiting call is known yet."
	}

	for i := range list.Calls {
		c := &list.Calls[i]
		p.Elsewhere = append(p.Elsewhere, q.row(c, &filter{}))
	}

	if n := len(p.Elsewhere); n > 0 {
		p.Lead = format.Number(int64(n)) + plural(n, " call waits", " calls wait") + " for a person."
		p.Text = "A call is approved on the machine that has its command: run `bizra ui` there, or `bizra approve`."
	}
	return nil
}

// newAsk prepares a waiting call for the person who decides it. Its title names the most severe effect.
func newAsk(req *request, waiting Waiting) ask {
	question := ask{Waiting: waiting, Since: req.clock(waiting.At.Format(time.RFC3339)), Title: "Make a call"}
	input := slices.Clone(waiting.Input)

	// Short arguments come first, so that the name of a file is before its content.
	slices.SortStableFunc(input, func(x, y Argument) int { return len(x.Text) - len(y.Text) })
	for _, arg := range input {
		switch arg.Name {
		case "command":
			question.Command = piecesOf(arg.Text, "")
		case "description":
			question.Claim = arg.Text
		default:
			question.Others = append(question.Others, argument{arg.Name, piecesOf(arg.Text, "")})
		}
	}

	if len(waiting.Effects) > 0 {
		question.Title = format.Capital(describe.To(slices.MinFunc(waiting.Effects, effect.BySeverity)))
	}

	for _, e := range waiting.Effects {
		t := touch{
			Text: format.Capital(describe.To(effect.Effect{
				Does:  e.Does,
				What:  e.What,
				Where: e.Where,
				Whole: e.Whole,
			})),
			Note: e.Labels.String(),
		}
		if e.Does == effect.Delete && e.Lost {
			t.Note = "cannot be undone"
			t.Class = "wait"
			question.Final = true
		}

		question.Touches = append(question.Touches, t)
	}

	left := waiting.Ends.Sub(req.now)
	question.Left = format.Duration(max(left, 0))
	if whole := waiting.Ends.Sub(waiting.At); whole > 0 {
		question.LeftPercent = int(100 * left / whole)
	}
	return question
}

const (
	bodyBytesMax = 4 << 10
	triesMax     = 5 // wrong passphrases
	triesWindow  = 10 * time.Minute
)

// tries counts wrong passphrases, so that nobody can find the right one by guessing.
type tries struct {
	mu    sync.Mutex
	wrong []time.Time
}

// take reports whether another passphrase may be tried. It counts the attempt as wrong until [tries.right] is called.
func (t *tries) take() bool {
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

func (t *tries) right() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.wrong = t.wrong[:max(len(t.wrong)-1, 0)]
}

func (h *Handler) decide(w http.ResponseWriter, r *http.Request) {
	if h.cfg.Approvals == nil {
		h.serve(w, r, func(*request) (*content, error) { return nil, errNoPage })
		return
	}

	r.Body = http.MaxBytesReader(w, r.Body, bodyBytesMax)
	id := r.PathValue("id")
	digest := r.PostFormValue("digest")
	step := r.PostFormValue("step")
	err := h.decided(r, id, digest, step)
	if err == nil {
		http.Redirect(w, r, "/approvals", http.StatusSeeOther)
		return
	}
	h.serve(w, r, func(q *request) (*content, error) {
		c, err2 := h.approvalsContent(q, id, digest, step, format.Capital(err.Error())+".")
		if err2 == nil {
			c.status = http.StatusUnprocessableEntity
		}
		return c, err2
	})
}

var errTries = errors.New(
	"there were too many wrong passphrases: wait ten minutes, or run `bizra approve` in a terminal")

func (h *Handler) decided(r *http.Request, id, digest, step string) error {
	if step == "deny" {
		return h.cfg.Approvals.Refuse(r.Context(), id, digest)
	}
	if !h.tries.take() {
		return errTries
	}

	d := map[string]time.Duration{"hour": approvedFor, "always": Always}[step]
	err := h.cfg.Approvals.Approve(r.Context(), id, digest, d, []byte(r.PostFormValue("passphrase")))
	if !errors.Is(err, ErrPassphrase) {
		h.tries.right()
	}
	return err
}

func (h *Handler) waitingCount(q *request) int {
	if h.cfg.Approvals != nil {
		all, _ := h.cfg.Approvals.Waiting(q.Context()) // the approvals page shows the error
		n := 0
		for _, w := range all {
			if !w.Approved {
				n++
			}
		}
		return n
	}

	list, err := q.calls.List(q.Context(), client.ActivityQuery{
		Decision: client.CallWaiting,
		Since:    q.now.Add(-24 * time.Hour),
		Limit:    rowsMax,
	})
	if err != nil {
		return 0 // the user may not be allowed to see them
	}
	return len(list.Calls)
}
