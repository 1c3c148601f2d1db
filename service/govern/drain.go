package govern

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/sdk/go/client"
)

// The submitter works in rounds. A round reads the oldest items, signs their steps ahead, syncs the envelopes to the
// journal, sends those of all sessions in one request, and writes what became of them. Only one round runs at a time,
// so a session has one request in flight. If a process is killed, the next one finds the envelopes and sends them
// again.

// Pauses before items are tried again. [Governor.Flush] ignores them.
const (
	pauseUnreachable = 3 * time.Second
	pauseRefused     = 30 * time.Second
	// pauseMax is the longest pause. A longer one comes from a wrong clock and is ignored.
	pauseMax = 10 * time.Minute
	triesMax = 5 // rounds in a row whose steps must be signed again, before a pause
)

const (
	submitAttempt = 10 * time.Second
	stepsPerItem  = 4 // at most: the opening of its session, a step that leads to it, a call and a result
	roundItemsMax = client.BatchLinesMax / stepsPerItem
	hookItemsMax  = 8 // in a round of a hook, which has little time
	roundBytesMax = 1 << 20
)

var errRejected = errors.New("every region would refuse this record")

var errReplaced = errors.New("the journal of the outbox was deleted or replaced while its records were submitted")

// errLater indicates that items must wait: those of one agent, or all if no node answers.
var errLater = errors.New("submitted later")

// pausedError says why items wait, and until when. It matches [errLater].
type pausedError struct {
	until time.Time
	why   error

	denies, final bool // as in [pause]
}

func (e *pausedError) Error() string   { return errLater.Error() + ": " + e.why.Error() }
func (e *pausedError) Unwrap() []error { return []error{errLater, e.why} }

// submitter submits items. To submit those in the outbox, it must hold the drain lock.
type submitter struct {
	*Governor
	interval time.Duration // least time between the beginnings of two rounds
	region   *client.Client
	pace     Pace
	policy   *Policy // last known policy; nil: ask the region
	force    bool    // ignore the pauses of earlier attempts
	itemsMax int     // in a round
	done     int     // number of items submitted

	origin string                  // of the journal that the lanes belong to; "" if their items are in none
	lanes  map[string]*lane        // sessions with waiting items
	paused map[string]*pausedError // pauses that this attempt has begun, by agent; "" is for all

	recorded map[string]bool // by agent: this round has finished one of its items
}

func (g *Governor) newSubmitter(force bool) *submitter {
	region := g.Connect(SubmitConfig(len(g.Config.Nodes)))
	d := &submitter{
		Governor: g,
		region:   region,
		force:    force,
		itemsMax: roundItemsMax,
		lanes:    map[string]*lane{},
		paused:   map[string]*pausedError{},
		recorded: map[string]bool{},
	}
	if p, err := g.Policy(); err == nil && p.Region != "" {
		d.policy = p
	}
	return d
}

// submitAll submits items until none is left. If some must wait, the error matches [errLater]. If the region refuses an
// agent for now, that agent's items wait in their order, and those of other agents are submitted.
func (d *submitter) submitAll(ctx context.Context) error {
	clear(d.paused)
	var untidy error // a journal that cannot be compacted is still submitted
	for {
		next := time.Now().Add(d.interval)
		lanes, pauses, held, err := d.gather()
		if err == nil && len(lanes) > 0 {
			err = d.round(ctx, lanes, pauses)
		}
		if err != nil {
			clear(d.lanes) // they may be ahead of the journal
			return err
		}
		if untidy == nil && ctx.Err() == nil {
			untidy = d.compactIf(ctx, (*backlog).wasteful)
		}
		if len(lanes) == 0 {
			return errors.Join(held, untidy)
		}
		if wait := time.Until(next); wait > 0 {
			_ = periodic.Sleep(ctx, wait) // the next round sees that the context has ended
		}
	}
}

func (d *submitter) compactIf(ctx context.Context, needed func(*backlog) bool) error {
	var is bool
	if err := d.outbox.look(func(b *backlog) { is = needed(b) }); err != nil || !is {
		return err
	}
	return d.compact(ctx)
}

// pauseFor returns the pause of an agent's items, or with "" that of all items. It returns nil if there is none.
func (d *submitter) pauseFor(agent string, stored map[string]pause) *pausedError {
	if p := d.paused[agent]; p != nil {
		return p
	}

	p := stored[agent]
	if p.Denies && p.Terms != d.lastAdmission(agent).Terms { // a person may have ended the refusal
		return nil
	}
	if wait := time.Until(p.Until); wait > 0 && wait <= pauseMax && !d.force {
		return &pausedError{
			until: p.Until,
			why:   fmt.Errorf("a record waits another %v: %s", wait.Round(time.Second), p.Problem),
		}
	}

	return nil
}

// pause makes the items of an agent wait, or with "" all items.
func (d *submitter) pause(agent string, why error, wait time.Duration) {
	if d.paused[agent] == nil {
		d.paused[agent] = &pausedError{until: time.Now().Add(min(wait, pauseMax)), why: why}
	}
}

// requestFailed begins the pauses after a request for some lanes has failed as a whole.
func (d *submitter) requestFailed(lanes []*lane, err error, wait time.Duration) {
	if !refusesRequests(err) {
		d.pause("", err, wait)
		return
	}

	for _, l := range lanes {
		d.deny(l.agent, refusedRequest(err), false)
	}
}

// withoutRefused returns the lanes that are worth an attempt. It renews the pauses of the others.
func (d *submitter) withoutRefused(ctx context.Context, lanes []*lane, stored map[string]pause) []*lane {
	admissions := map[string]admission{}
	var worth []*lane
	for _, l := range lanes {
		last := stored[l.agent]
		known, asked := admissions[l.agent]
		switch {
		case asked:
		case last.Denies:
			known = d.askAgain(ctx, l.agent)
		default:
			known = d.lastAdmission(l.agent)
		}
		admissions[l.agent] = known
		l.terms = known.Terms

		hopeless := known.Problem != "" || (last.Final && last.Terms == known.Terms)
		if !last.Denies || !hopeless || d.force {
			worth = append(worth, l)
			continue
		}

		d.paused[l.agent] = &pausedError{
			until:  time.Now().Add(pauseRefused),
			why:    errors.New(known.problem(last)),
			denies: true,
			final:  last.Final,
		}
	}
	return worth
}

// gather returns the lanes of the next round with their oldest items, and the stored pauses. held is the shortest pause
// that holds items back.
func (d *submitter) gather() (lanes []*lane, pauses map[string]pause, held, err error) {
	s, err := d.outbox.view()
	if err != nil {
		return nil, nil, nil, err
	}
	defer s.file.Close()

	if d.origin != s.origin() { // after a loss of the journal, other items have the same numbers
		d.origin = s.origin()
		clear(d.lanes)
	}

	var soonest *pausedError
	maps.DeleteFunc(d.paused, func(_ string, p *pausedError) bool { return !d.force && time.Now().After(p.until) }) // other agents may keep the attempt going
	maps.DeleteFunc(d.lanes, func(session string, _ *lane) bool { q := s.Queues[session]; return !q.waits() })
	maps.DeleteFunc(s.Queues, func(_ string, q queue) bool {
		p := cmp.Or(d.pauseFor("", s.Pauses), d.pauseFor(q.Agent, s.Pauses))
		if q.waits() && p != nil && (soonest == nil || p.until.Before(soonest.until)) {
			soonest = p
			held = p
		}
		return !q.waits() || p != nil
	})

	lanes, damaged, err := d.load(s)
	if err == nil && (damaged || len(lanes) == 0 && len(s.Queues) > 0) {
		err = d.outbox.look(func(b *backlog) { b.Damaged = true }) // compaction counts the items again
	}
	return lanes, s.Pauses, held, err
}

// load reads the oldest items of a view's queues into their lanes. Beyond the limits of a round, it reads only items
// that are signed.
func (d *submitter) load(s *view) (lanes []*lane, damaged bool, err error) {
	var items, size int
	var signed uint64 // newest item that has an envelope
	for at, err := range d.outbox.lines(s.file, s.first(), s.End) {
		if err != nil {
			return nil, false, err
		}

		damaged = damaged || at.damaged
		if at.Item == nil {
			continue
		}

		i := at.Item
		full := items >= d.itemsMax || size >= roundBytesMax
		if full && i.Seq > signed {
			break
		}

		q, wanted := s.Queues[i.Session]
		if !wanted || i.Seq <= q.Done {
			continue
		}

		l := d.lanes[i.Session]
		known := slices.Contains(lanes, l)
		if full && (!known || i.Seq > l.newestSigned()) {
			continue
		}
		if !known {
			if l, err = d.laneOf(s, i.Session, &q); err != nil {
				return nil, false, err
			}
			lanes, signed = append(lanes, l), max(signed, l.newestSigned())
		}

		w := &work{OutboxItem: i, at: at.at, end: at.end, finished: q.finished(i.Seq), counted: q.finished(i.Seq)}
		l.items = append(l.items, w)
		if !w.finished {
			w.decode(at.body)
			w.Proofs = l.Begun[i.Seq]
			items++
			size += len(at.body)
		}
	}

	return lanes, damaged, nil
}

// laneOf returns the lane of a session without items. If this process does not have it yet, it continues where the last
// one stopped.
func (d *submitter) laneOf(s *view, session string, q *queue) (*lane, error) {
	l := d.lanes[session]
	if l == nil {
		body, err := d.outbox.chainOf(s, q)
		if err != nil {
			return nil, err
		}
		l = &lane{session: session}
		l.restore(body)
		d.lanes[session] = l
	}

	l.agent = q.Agent
	l.position = q.position
	l.items = nil
	return l, nil
}

// round submits the items of some lanes once. stored has the pauses in the journal.
func (d *submitter) round(ctx context.Context, lanes []*lane, stored map[string]pause) error {
	clear(d.recorded)
	ready := d.prepare(ctx, d.withoutRefused(ctx, lanes, stored))
	var text []byte
	for _, l := range ready {
		changed, err := d.sign(l)
		if err != nil {
			return err
		}
		if changed {
			text = l.appendProgress(text)
		}
	}

	d.reached("signed")
	if err := d.store(ctx, text); err != nil {
		return err
	}
	if err := d.outbox.sync(d.outbox.written.Add(1)); err != nil { // also without new lines: a killed process may not have synced its own
		return err
	}

	answered, err := d.send(ctx, ready)
	if err != nil {
		return err
	}

	text = nil
	for _, l := range answered {
		text = l.appendProgress(text)
	}

	for agent := range d.recorded {
		d.forgetRefusal(agent)
	}

	d.reached("before-progress")

	// This needs no sync. If it is lost, the same envelopes are sent again and get the same receipts.
	return d.store(ctx, d.appendPauses(text, lanes, stored))
}

// store appends lines to the journal, even if the context has ended.
func (d *submitter) store(ctx context.Context, text []byte) error {
	if len(text) == 0 {
		return nil
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), recordWithin)
	defer cancel()

	return d.outbox.write(ctx, func(b *backlog) ([]byte, error) {
		if d.origin != "" && d.origin != b.origin() {
			return nil, errReplaced // these lines would mark its items as finished
		}
		return text, nil
	})
}

// appendPauses appends the pauses that a round has begun or ended.
func (d *submitter) appendPauses(text []byte, lanes []*lane, stored map[string]pause) []byte {
	termsOf := map[string]string{"": ""}
	for _, l := range lanes {
		termsOf[l.agent] = l.terms
	}

	for agent, terms := range termsOf {
		last := stored[agent]
		next := pause{Agent: agent}
		if begun := d.paused[agent]; begun != nil {
			next.Until = begun.until
			next.Problem = format.Clip(begun.why.Error(), errorMax)
			next.Denies = begun.denies
			next.Final = begun.final
			next.Terms = terms
		}

		// Only a record in the ledger ends a denial. Going offline does not.
		if last.Denies && !next.Denies && !d.recorded[agent] {
			last.Until = next.Until
			next = last
		}

		if next.Problem != "" || last.Problem != "" {
			text = appendLine(text, entry{Pause: &next}, nil)
		}
	}
	return text
}

// send sends the envelopes of some lanes in one request, and settles them. It returns the lanes that got an answer.
func (d *submitter) send(ctx context.Context, lanes []*lane) (answered []*lane, err error) {
	var envelopes [][]byte
	counts := make([]int, len(lanes))
	for n, l := range lanes {
		links := l.chain.Pending()
		counts[n] = min(len(links), d.itemsMax*stepsPerItem) // a service may have left more than a hook has time for
		for _, link := range links[:counts[n]] {
			envelopes = append(envelopes, link.Submission)
		}
	}

	d.reached("before-send")
	results, err := d.region.SubmitAll(ctx, envelopes)
	d.reached("sent")
	if wait := d.pace.Submitted(err); err != nil { // it says nothing about the envelopes: an earlier attempt may have recorded them
		d.requestFailed(lanes, errors.Join(err, context.Cause(ctx)), wait)
	}

	for n, l := range lanes {
		own := results[:min(counts[n], len(results))]
		results = results[len(own):]
		if err := d.settle(l, own); err != nil {
			return nil, err
		}
		if len(own) > 0 {
			answered = append(answered, l)
		}
	}

	return answered, nil
}

// submit submits an item that is not in the outbox, in a new session, and waits for the region's decision. The item
// then has its proofs.
func (d *submitter) submit(ctx context.Context, i *OutboxItem) error {
	w := &work{OutboxItem: i}
	l := &lane{session: i.Session, agent: i.Agent, items: []*work{w}}
	for !w.finished {
		if p := cmp.Or(d.paused[""], d.paused[i.Agent]); p != nil {
			return p
		}
		if len(d.prepare(ctx, []*lane{l})) == 0 {
			continue
		}
		if _, err := d.sign(l); err != nil {
			return err
		}
		if _, err := d.send(ctx, []*lane{l}); err != nil {
			return err
		}
	}

	if i.Problem != "" {
		return fmt.Errorf("%w: %s", errRejected, i.Problem)
	}

	l.items = nil
	l.Begun = nil
	_ = d.store(ctx, l.appendProgress(nil)) // for the item with the call's result; otherwise that one asks the region where the session stands
	return nil
}

// finish ends the work on an item whose steps are all decided.
func (d *submitter) finish(w *work) error {
	w.finished = true
	if w.unstored {
		return nil
	}

	d.done++
	d.logProofs(w.OutboxItem)
	if w.Memory != nil {
		if err := writeJSON(d.memoryPath(w.Memory.Project), w.Memory, false); err != nil {
			return err
		}
	}

	if w.Pending != "" { // a hook may have been killed before it deleted the note
		if err := d.forgetPending(w.Turn.CLI, w.Pending); err != nil {
			return err
		}
	}

	d.reached("finished")
	return nil
}

// work is an item in a round.
type work struct {
	*OutboxItem
	at, end  int64 // offsets of its line
	finished bool
	counted  bool // a progress in the journal says that it is finished
}

// decode reads the steps of an item. An item that this program cannot use gets none.
func (w *work) decode(body []byte) {
	if w.Version != itemVersion || json.Unmarshal(body, &w.Steps) != nil {
		w.Steps = nil
		w.Unreadable = string(body)
	}
}
