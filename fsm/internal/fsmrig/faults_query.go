package fsmrig

import (
	"context"
	"fmt"
	"reflect"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/approvals"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
)

// query is a method that reads the state, with its arguments. Its last result is an error.
type query struct {
	method any
	args   []any
}

func ask(method any, args ...any) query { return query{method, args} }

// run calls the method. It converts untyped constants among the arguments.
func (q query) run() (results []any, err error) {
	method := reflect.ValueOf(q.method)
	args := make([]reflect.Value, len(q.args))
	for i, arg := range q.args {
		args[i] = reflect.ValueOf(arg).Convert(method.Type().In(i))
	}
	for _, result := range method.Call(args) {
		results = append(results, result.Interface())
	}
	err, _ = results[len(results)-1].(error)
	return results[:len(results)-1], err
}

// queryWithFaults checks that no query, and no check of the store, takes a failed read for a result.
func (r *Rig) queryWithFaults() {
	ctx := context.Background() // the test's context has ended when a cleanup runs
	st, cfg := r.faults.Wrap(r.cloneStore()), fsm.Config{Region: "a"}
	r.requireNoError(r.faults.Retry(r.T, func() error { return errorOf(fsm.CheckApplied(ctx, st, cfg, NoProgress)) }))

	m, err := fsm.Open(st, cfg)
	r.requireNoError(err)
	v := must(m.View())

	queries := r.regionQueries(ctx, m, v)
	for _, agent := range must(v.Registry().Agents("", 8)) {
		queries = append(queries, r.agentQueries(v, &agent)...)
	}
	for index := v.Horizon(); index < min(m.Size(), v.Horizon()+faultyCommandsMax); index++ {
		queries = append(queries, r.entryQueries(m, v, must(v.Entry(index)))...)
	}

	for _, q := range queries {
		var got []any
		gotErr := r.faults.Retry(r.T, func() (err error) { got, err = q.run(); return err })
		want, wantErr := q.run()
		if !reflect.DeepEqual(got, want) || fmt.Sprint(gotErr) != fmt.Sprint(wantErr) {
			r.T.Errorf("%T with %v: got %v, %v after faults; want %v, %v", q.method, q.args, got, gotErr, want, wantErr)
		}
	}
	r.requireNoError(v.Close(), m.Close())
}

func (r *Rig) regionQueries(ctx context.Context, m *fsm.Machine, view *fsm.View) []query {
	doc := m.ActiveDocument()
	queries := []query{
		ask(view.Sessions, "", 10), ask(view.Market), ask(view.Epochs, int64(1<<40), 10), ask(view.DayStarts, 10),
		ask(view.CertifiedSize), ask(view.AttestedSize), ask(view.LatestCertificate), ask(view.CertificatesFrom, 0, 10),
		ask(view.CheckpointFrom, 1), ask(view.Verifications), ask(view.VerifiedFrom, doc),
		ask(view.ContinuesLedger, doc),
		ask(view.NextLockReportDigest, doc.Version+1), ask(m.Erasures, 0),
		ask(view.Export, ctx, func(fsm.SnapshotRecord) error { return nil }),
		ask(view.Accounting().OpenBreakers, r.Now), ask(view.Accounting().FrequentlyDenied, r.Now),
		ask(view.Approvals().Requests, approvals.RequestFilter{}, r.Now, 10),
		ask(view.Attestation().ReportText, doc), ask(view.Attestation().HandoverDone),
		ask(view.Children().List, "", 10), ask(view.Patterns().List, map[string]int64{}),
		ask(view.Documents().At, m.Size()-1), ask(view.Documents().ByVersion, 1),
		ask(view.Documents().ByVersion, doc.Version),
		ask(view.Documents().LockReport), ask(view.Documents().Generations),
		ask(view.Documents().DecisionOf, doc.Version),
		ask(view.Ledger().Entries, 0, m.Size(), 1<<20), ask(view.Ledger().Edge, m.Size()),
		ask(view.Registry().Agents, "", 10), ask(view.Registry().Grants, "", 10), ask(view.Registry().VoterChanges),
	}

	for _, g := range must(view.Registry().Grants("", 8)) {
		queries = append(queries, ask(view.Registry().Grant, g.Name), ask(view.Registry().Invitation, g.Key))
	}
	requests, _, err := view.Approvals().Requests(approvals.RequestFilter{}, r.Now, 8)
	r.requireNoError(err)
	for _, request := range requests {
		queries = append(queries, ask(view.Approvals().Request, request.Agent.ID, request.Call, r.Now))
	}
	if unsigned, _, err := view.LatestCertificate(); err == nil && unsigned != nil {
		queries = append(queries, ask(view.Bundle, unsigned, unsigned.Size-1))
	}
	return queries
}

func (r *Rig) agentQueries(v *fsm.View, agent *registry.Agent) []query {
	return []query{
		ask(v.Registry().Agent, agent.ID), ask(v.Registry().AccountEnded, agent),
		ask(v.Accounting().Conduct, agent.ID, r.Now), ask(v.Accounting().Numberings, agent.ID, 10),
		ask(v.Approvals().List, agent.ID),
	}
}

func (r *Rig) entryQueries(m *fsm.Machine, v *fsm.View, e *entry.Entry) []query {
	if e.Envelope == nil {
		return nil
	}

	queries := []query{
		ask(v.EntryOf, e.Envelope.Digest()), ask(v.EntryByEnvelopeID, e.Envelope.EnvelopeID),
		ask(v.HasProofs, []*pci.Envelope{e.Envelope}),
		ask(v.ReceiptsOf, fsm.EncodeProofs(r.Now, [][]byte{e.Envelope.Canonical()})),
	}
	if e.Envelope.Payload.Action == action.AccessJoin {
		queries = append(queries, ask(v.CheckJoin, e.Envelope, r.Now))
	}
	if id := e.Outcome.Session; e.Outcome.Head != "" {
		queries = append(queries, ask(v.EndOf, e), ask(v.History, id, 0, 2), ask(m.ProveSealed, id))
	}
	return queries
}
