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

func (r *Rig) regionQueries(ctx context.Context, m *fsm.Machine, v *fsm.View) []query {
	doc := m.ActiveDocument()
	queries := []query{
		ask(v.Sessions, "", 10), ask(v.Market), ask(v.Epochs, int64(1<<40), 10), ask(v.DayStarts, 10),
		ask(v.CertifiedSize), ask(v.AttestedSize), ask(v.LatestCertificate), ask(v.CertificatesFrom, 0, 10),
		ask(v.SealFrom, 1), ask(v.Verifications), ask(v.VerifiedFrom, doc), ask(v.ContinuesLedger, doc),
		ask(v.NextLockReportDigest, doc.Version+1), ask(m.Erasures, 0),
		ask(v.Export, ctx, func(fsm.SnapshotRecord) error { return nil }),
		ask(v.Accounting().OpenBreakers, r.Now), ask(v.Accounting().FrequentlyDenied, r.Now),
		ask(v.Approvals().Requests, approvals.RequestFilter{}, r.Now, 10),
		ask(v.Attestation().ReportText, doc), ask(v.Attestation().HandoverDone),
		ask(v.Children().List, "", 10), ask(v.Patterns().List, map[string]int64{}),
		ask(v.Documents().At, m.Size()-1), ask(v.Documents().ByVersion, 1), ask(v.Documents().ByVersion, doc.Version),
		ask(v.Documents().LockReport), ask(v.Documents().Generations), ask(v.Documents().DecisionOf, doc.Version),
		ask(v.Ledger().Entries, 0, m.Size(), 1<<20), ask(v.Ledger().Edge, m.Size()),
		ask(v.Registry().Agents, "", 10), ask(v.Registry().Grants, "", 10), ask(v.Registry().VoterChanges),
	}

	for _, g := range must(v.Registry().Grants("", 8)) {
		queries = append(queries, ask(v.Registry().Grant, g.Name), ask(v.Registry().Invitation, g.Key))
	}
	requests, _, err := v.Approvals().Requests(approvals.RequestFilter{}, r.Now, 8)
	r.requireNoError(err)
	for _, request := range requests {
		queries = append(queries, ask(v.Approvals().Request, request.Agent.ID, request.Call, r.Now))
	}
	if seal, _, err := v.LatestCertificate(); err == nil && seal != nil {
		queries = append(queries, ask(v.Bundle, seal, seal.Size-1))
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
