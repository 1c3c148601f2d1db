package dev

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/setup"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
)

// TrafficDuration is how long the example agents should work. Working all day, they would take gigabytes.
const TrafficDuration = time.Hour

// firstSessionHaste divides the pauses of the first sessions, so that the pages fill at once.
const firstSessionHaste = 20

// sessionsPerReset is how often the operator restores the reputation of an example agent. Some make a forbidden call in
// every session, which would open their circuit breakers within the hour.
const sessionsPerReset = 10

// tokenMicrodollars is the price of a token of the example models.
const tokenMicrodollars = 5

// RunTraffic calls [RunExamples] for the federation and its children, and lets a read replica join after one pause.
// It also lets a pattern spread, and calls say with a sentence about each step of that. It returns early only if an
// agent cannot work.
func (f *Federation) RunTraffic(ctx context.Context, pause time.Duration, say func(string)) error {
	all, working := errgroup.WithContext(ctx)
	all.Go(func() error { return RunExamples(working, f.Dir, f.clients, pause) })
	for _, child := range f.Children {
		all.Go(func() error { return RunExamples(working, child.Dir, child.clients, pause) })
	}

	all.Go(func() error {
		// The other examples go on, for example if the user has revoked the finder.
		if err := f.runCampaign(working, pause, say); err != nil && working.Err() == nil {
			say(fmt.Sprintf("bizra: the pattern example stopped: %v", err))
		}
		return nil
	})

	if (node.Config{HTTP: f.HTTP}).OnLoopback() { // otherwise membership is closed
		all.Go(func() error { return f.keepReadReplicaRunning(working, pause) })
	}
	if err := all.Wait(); ctx.Err() == nil {
		return err
	}
	return nil
}

// RunExamples runs example agents until the context ends or one of them cannot work: all in the first region by name,
// and one in each other. dir is the federation's directory. An agent pauses for about the given time after each step.
func RunExamples(ctx context.Context, dir string, regions map[string]*client.Client, pause time.Duration) error {
	f := &Federation{Config: Config{Dir: dir}, clients: regions}
	agents, ctx := errgroup.WithContext(ctx)
	for i, region := range slices.Sorted(maps.Keys(regions)) {
		for j, e := range examples() {
			if i == 0 || j == (i-1)%(len(examples())-1) { // the last one is the rogue, which soon stops
				agents.Go(func() error { return f.runExample(ctx, region, e, pause) })
			}
		}
	}
	return agents.Wait()
}

// keepReadReplicaRunning runs a read replica until the context ends. A join can time out on a busy machine, so it tries
// again.
func (f *Federation) keepReadReplicaRunning(ctx context.Context, pause time.Duration) error {
	for attempt := 1; ; attempt++ {
		err := f.runReadReplica(ctx, periodic.Backoff(pause, time.Minute, attempt))
		if ctx.Err() != nil {
			return err
		}
		f.Log.Warn("the example read replica failed; retrying", "error", err)
	}
}

// runReadReplica joins the first region after a delay, as `bizra node --join` does, and runs the replica until the
// context ends.
func (f *Federation) runReadReplica(ctx context.Context, delay time.Duration) error {
	cfg := node.Config{
		DataDir: filepath.Join(f.Dir, dirReadReplica),
		Listen:  []string{"/ip4/" + loopback + "/tcp/0"},
		Join:    f.Nodes[0].Addresses(),
		Version: f.Version,
		Log:     f.Log,
	}
	if err := periodic.Sleep(ctx, delay); err != nil {
		return err
	}
	enrollment := setup.JoinConfig{
		Addresses: cfg.Join,
		OnWait: func(fingerprint string) {
			f.Log.Warn("the example read replica is waiting to be accepted",
				"fingerprint", fingerprint)
		},
		NewHost: p2p.NewHost,
		Log:     cfg.Log,
	}
	if err := setup.Join(ctx, cfg.DataDir, enrollment); err != nil {
		return fmt.Errorf("join as a read replica: %w", err)
	}

	n, err := node.Start(ctx, cfg)
	if err != nil {
		return fmt.Errorf("start read replica: %w", err)
	}

	<-ctx.Done()
	return n.Close()
}

func (f *Federation) runExample(ctx context.Context, region string, e example, pause time.Duration) error {
	id := "example-" + e.id
	agent, err := f.registerAgent(ctx, region, id, e.owner, fmt.Sprintf("%s-%s.key", id, region), e.team)
	if err == nil && e.team == supportTeam {
		err = f.addExampleRules(ctx, region)
	}

	each := pause / firstSessionHaste
	for number := 1; err == nil; number++ {
		err = e.runSession(ctx, f.clients[region], agent, func(step, error) error {
			return periodic.Sleep(ctx, periodic.Vary(each))
		})
		if err == nil && e.id == rogueID {
			return nil // more sessions would bury the other agents' work under denials
		}
		if err == nil && number%sessionsPerReset == 0 {
			err = f.resetAgent(ctx, region, id)
		}
		if isRefusal(err) { // for example, the user has revoked it
			err = periodic.Sleep(ctx, pause)
		}
		each = pause
	}

	return fmt.Errorf("agent %s of region %s: %w", id, region, err)
}

func (f *Federation) resetAgent(ctx context.Context, region, id string) error {
	operator, err := f.operatorKey(region)
	if err != nil {
		return err
	}

	reset := operate.ResetAgent(id, "Its denied calls are examples.")
	_, err = reset.Submit(ctx, f.clients[region], client.Operator(operator))
	return err
}

func isRefusal(err error) bool {
	_, refused := errors.AsType[*pci.Reject](err)
	return refused
}

// worker is an example agent in one session. A [client.Recorder] would do, if sessions had no branches.
type worker struct {
	example
	client  *client.Client
	agent   client.Sender
	session string
	known   client.Context
	tips    map[string]wire.Tip       // by branch
	results map[string]session.Result // by branch: of its running call, for the next step to report
	good    string                    // head of the main line's last validated node
}

// runSession calls after with each step and its refusal, which may be nil.
func (e example) runSession(
	ctx context.Context, c *client.Client, agent client.Sender, after func(step, error) error,
) (err error) {
	w := &worker{
		example: e,
		client:  c,
		agent:   agent,
		session: e.id + "-" + strings.ToLower(rand.Text()[:8]),
		tips:    map[string]wire.Tip{},
		results: map[string]session.Result{},
	}

	w.known, err = c.Context(ctx)
	for i := 0; i < len(e.steps) && err == nil; i++ {
		err = w.runStep(ctx, e.steps[i])
		if err == nil || isRefusal(err) {
			err = after(e.steps[i], err)
		}
	}

	if err != nil {
		return err
	}

	closing, err := client.Action{Previous: w.results[""]}.Transition(w.session, session.Terminated)
	if err != nil {
		return err
	}
	return w.submit(ctx, step{}, closing)
}

// runStep performs one step of an example: a trade, a merge, a rollback, or a call.
func (w *worker) runStep(ctx context.Context, planned step) error {
	switch {
	case planned.price > 0:
		return w.trade(ctx, planned)
	case planned.remember != "":
		author := w.agent
		author.Mask = secret.Mask
		_, err := w.client.Remember(ctx, client.Note{Scope: "person", Text: planned.remember}, author)
		if _, waits := errors.AsType[*client.ApprovalError](err); waits { // under a rule that the user has added
			return nil
		}
		return err
	case planned.merge != "":
		if err := errors.Join(w.reportBranchSuccess(ctx, ""), w.reportBranchSuccess(ctx, planned.merge)); err != nil {
			return err
		}
		return w.send(ctx, "", "merge", map[string]any{"heads": []any{w.tips[""].Head, w.tips[planned.merge].Head}})
	case planned.rollback != "":
		return w.send(ctx, "", "rollback", map[string]any{"ancestor": w.good, "reason": planned.rollback})
	case planned.branch != "" && w.tips[planned.branch].Head == "":
		if err := w.fork(ctx, planned.branch); err != nil {
			return err
		}
	}

	if planned.asks {
		if waits, err := w.prepareApproval(ctx, &planned); waits || err != nil {
			return err
		}
	}
	return w.submitCall(ctx, planned)
}

// fork begins a branch at the tip of the main line. A later rollback returns there too.
func (w *worker) fork(ctx context.Context, branch string) error {
	if err := w.reportBranchSuccess(ctx, ""); err != nil {
		return err
	}

	w.good = w.tips[""].Head
	w.tips[branch] = w.tips[""]
	return w.send(ctx, branch, "branch", map[string]any{"name": branch})
}

// reportBranchSuccess reports the success of a branch's running call, because neither a branch nor a merge can carry a
// result.
func (w *worker) reportBranchSuccess(ctx context.Context, branch string) error {
	if w.results[branch] != session.ResultDone {
		return nil
	}
	return w.send(ctx, branch, "transition", map[string]any{"to": session.Validated.String()})
}

// submitCall submits a call as one proof. A failure gets a second one, with its reason.
func (w *worker) submitCall(ctx context.Context, planned step) error {
	took := periodic.Vary(planned.took)
	if err := periodic.Sleep(ctx, took); err != nil {
		return err
	}

	planned.Previous = w.results[planned.branch]
	payload, err := planned.payload(w.session, took)
	if err != nil {
		return err
	}
	if err := w.submit(ctx, planned, payload); err != nil {
		return err
	}

	if planned.fails != "" {
		return w.send(ctx, planned.branch, "transition", map[string]any{"to": "failed", "reason": planned.fails})
	}
	w.results[planned.branch] = session.ResultDone
	return nil
}

// payload returns the call as a guard records it: with its result, unless it is not expected to run.
func (planned step) payload(id string, took time.Duration) (*client.Payload, error) {
	if planned.refused != pci.Success {
		return planned.Transition(id, session.Computing)
	}

	meta := map[string]any{"description": planned.Description, "result": "done", "took_ms": took.Milliseconds()}
	if planned.fails != "" {
		meta["result"] = "failed"
	}

	planned.Description = "" // or else the payload would have a data.meta already
	payload, err := planned.Transition(id, session.Computing)
	if err != nil {
		return nil, err
	}

	// A model's response is recorded as a gateway would record it.
	if planned.model != "" {
		meta["inference"] = map[string]any{
			"api":           "chat",
			"model":         planned.model,
			"backend":       "example",
			"tier":          "pool",
			"took_ms":       took.Milliseconds(),
			"input_tokens":  planned.tokens * 3 / 4,
			"cached_tokens": 0,
			"output_tokens": planned.tokens / 4,
			"cost":          planned.tokens * tokenMicrodollars,
		}

		spent := map[string]any{"tokens": planned.tokens, "cost": planned.tokens * tokenMicrodollars}
		if payload, err = payload.With("spent", spent); err != nil {
			return nil, err
		}
	}
	return payload.With("meta", meta)
}

// send submits an action of the session.
func (w *worker) send(ctx context.Context, branch, actionName string, data map[string]any) error {
	data["session"] = w.session
	value, err := pci.FromGo(data)
	if err != nil {
		return err
	}
	return w.submit(ctx, step{branch: branch, as: client.Sender{Attachments: client.AttachmentsPlain}}, &client.Payload{
		Action: string(action.SessionFamily) + actionName,
		Data:   value,
	})
}

// submit signs a payload on the tip of a step's branch. If the region accepts it, it becomes that tip.
func (w *worker) submit(ctx context.Context, next step, p *client.Payload) error {
	next.as.Key = w.agent.Key
	next.as.AgentID = w.agent.AgentID
	next.as.Directories = client.Directories{
		Dir: "/home/example/shop", Project: "/home/example/shop", Home: "/home/example",
	}
	w.known.StateHash = w.tips[next.branch].Head
	if next.stale {
		w.known.StateHash = w.known.Document // on which the session's first call was built
	}

	proof, err := client.Complete(p, next.as, w.known)
	if err != nil {
		return err
	}

	signed := proof.Submission()
	if next.forged {
		signed = bytes.Replace(signed, []byte(next.Tool), []byte("forged"), 1)
	}

	r, err := w.client.Submit(ctx, signed)
	if err != nil {
		return err
	}
	if r.Accepted() {
		w.tips[next.branch] = wire.Tip{Head: r.Digest, State: r.State}
		delete(w.results, next.branch)
	}
	return r.Err()
}

// trade buys another owner's latest license, or declares a price. An owner tries to hold two or three licenses.
func (w *worker) trade(ctx context.Context, s step) error {
	h, err := w.client.Holder(ctx, cmp.Or(s.buyFrom, w.owner))
	if errors.Is(err, wire.ErrNotFound) { // that owner has no agent in this region
		return nil
	} else if err != nil {
		return err
	}

	price := (s.price + time.Now().Unix()%5) * market.Credit
	trade := operate.Issue(w.resource, licenseUnits, price)
	switch held := len(h.Licenses); {
	case held == 0 && s.units > 0:
		trade = operate.Issue(w.resource, s.units, price)
	case held > 0 && s.buyOut:
		trade = operate.Buy(slices.Min(h.Licenses), cpuUnits, 50*market.Credit, price)
	case held < 2 && s.buyFrom != "":
		return nil
	case s.buyFrom != "":
		trade = operate.Buy(slices.Max(h.Licenses), licenseUnits, 50*market.Credit, price)
	case held > 3:
		trade = operate.Release(slices.Max(h.Licenses))
	case held > 1:
		trade = operate.Reassess(slices.Min(h.Licenses), price)
	}

	_, err = trade.Submit(ctx, w.client, w.agent)
	return err
}
