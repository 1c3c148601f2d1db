package lake

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/lake/table"
	"github.com/bizra/bizra/test/kit/check"
)

func TestExport_AppendsNewEntries(t *testing.T) {
	s := newSource(t, fsmtest.New(4, 1, fsmtest.OpenRegistration, fsmtest.Lenient)).grow(60, 60, 135, 10)
	cfg := s.config()
	wantExport(t, cfg, 266, 266)
	wantExport(t, cfg, 266, 0)
	s.grow(5)
	if r, err := Verify(t.Context(), cfg, s.name()); err != nil || r.Entries != 266 || r.Attested != 271 {
		t.Fatalf("a table that is 5 entries behind: %+v, %v", r, err)
	}
	wantExport(t, cfg, 271, 5)
	wantValid(t, cfg, s.name(), 271)
}

func TestExport_KeepsCommitsIfInterrupted(t *testing.T) {
	s := newSource(t, oneRegion()).grow(60, 60, 100, 100)
	for name, fail := range map[string]func(context.CancelFunc, []byte) error{
		"the node fails":     func(context.CancelFunc, []byte) error { return errDown },
		"the user stops it":  func(stop context.CancelFunc, _ []byte) error { stop(); return nil },
		"an entry is forged": func(_ context.CancelFunc, data []byte) error { data[100] ^= 1; return nil },
	} {
		t.Run(name, func(t *testing.T) {
			cfg := s.config()
			ctx, stop := context.WithCancel(t.Context())
			defer stop()

			s.onEntries = func(tile tlog.Tile, _ string, data []byte) error {
				if tile.N == 0 {
					return nil
				}
				return fail(stop, data)
			}
			if r, err := Export(ctx, cfg); err == nil || r.Entries != 221 {
				t.Fatalf("%d entries, error %v; want an error after the certificate of 221", r.Entries, err)
			}

			s.onEntries = nil
			wantValid(t, cfg, s.name(), 221)
			wantExport(t, cfg, 321, 100)
			wantValid(t, cfg, s.name(), 321)
		})
	}
}

func TestExport_ToleratesConcurrentWriter(t *testing.T) {
	s := newSource(t, oneRegion()).grow(10, 10, 10)
	for winner, want := range map[int][2]int64{1: {21, 10}, 2: {21, 0}, 3: {31, 0}} { // by the number of the winner's certificates; the loser has 2
		cfg := s.config()
		rival := cfg
		rival.Source = &source{ledger: s.ledger, certificates: s.certificates[:winner], documents: s.documents}
		race := sync.OnceValues(func() (Report, error) { return Export(t.Context(), rival) })
		cfg.Source = &source{
			ledger: s.ledger, certificates: s.certificates[:2], documents: s.documents,
			onEntries: func(tlog.Tile, string, []byte) error { _, err := race(); return err },
		}
		wantExport(t, cfg, want[0], want[1])
		wantValid(t, Config{Lake: cfg.Lake, Document: cfg.Document}, s.name(), want[0])
	}
}

func TestExport_RejectsOtherLedger(t *testing.T) {
	s := newSource(t, oneRegion()).grow(10, 10)
	cfg := s.config()
	wantExport(t, cfg, 21, 21)
	cfg.Document = nil
	restored := func(n int) *source {
		r := newSource(t, oneRegion()).grow(10)
		r.Now += 1000
		return r.grow(n)
	}

	for name, c := range map[string]struct {
		source *source
		want   error
	}{
		"a node that is behind": {newSource(t, oneRegion()).grow(10), errBehind},
		"restored and shorter":  {restored(5), ErrOtherLedger},
		"restored and as long":  {restored(10), ErrOtherLedger},
		"restored and longer":   {restored(15), ErrOtherLedger},
		"created again":         {newSource(t, fsmtest.NewSeeded("again", 1, 1, fsmtest.OpenRegistration)).grow(30), ErrOtherLedger},
	} {
		t.Run(name, func(t *testing.T) {
			cfg.Source = c.source
			_, err := Export(t.Context(), cfg)
			wantError(t, err, c.want, "export to a new")
			_, err = Verify(t.Context(), Config{Lake: cfg.Lake, Source: c.source, Document: s.Document()}, s.name())
			wantError(t, err, c.want, "")
			wantValid(t, Config{Lake: cfg.Lake, Document: s.Document()}, s.name(), 21)
		})
	}
}

func TestExport_FollowsAdoptedDocuments(t *testing.T) {
	s := newSource(t, oneRegion()).grow(110)
	versions := []*federation.Document{nil, s.Document()}
	for range 2 {
		s.adopt(s.withNewKeys(false), action.FederationAdopt, nil)
		versions = append(versions, s.grow(110).Document())
	}

	for version, trusted := range versions {
		cfg := s.config()
		cfg.Document = trusted
		wantExport(t, cfg, 333, 333)
		wantExport(t, cfg, 333, 0)
		if version > 0 {
			wantValid(t, Config{Lake: cfg.Lake, Document: trusted}, s.name(), 333)
		}
	}

	other := fsmtest.NewSeeded("other", 1, 1)
	for _, foreign := range []*federation.Document{
		other.Document, other.Next(fsmtest.OpenRegistration).Document, s.Fed.Next(fsmtest.Stricter).Document,
	} {
		cfg := s.config()
		cfg.Document = foreign
		if r, err := Export(t.Context(), cfg); !errors.Is(err, audit.ErrInvalid) || r.Entries != 0 {
			t.Errorf("under a foreign version %d: %d entries, error %v; want none and an error",
				foreign.Version, r.Entries, err)
		}
	}
}

func TestExport_FollowsDocumentChosenByRegions(t *testing.T) {
	s := newSource(t, fsmtest.New(4, 1, fsmtest.OpenRegistration)).grow(3)
	cfg, next := s.config(), s.Fed.Next(fsmtest.Stricter)
	wantExport(t, cfg, 4, 4)
	step := &entry.DocumentStep{Step: entry.StepAdopt, Version: 2, Round: 1, Digest: next.Document.Digest()}
	vote := s.Document().VoteText(federation.Vote{Version: 2, Round: 1, Commit: true, Digest: step.Digest})
	for _, region := range []string{"a", "b", "c"} {
		step.Endorsements = append(step.Endorsements, federation.Endorsement{
			Region:    region,
			Signature: fsmtest.Sign(s.Fed.Cosign[region], vote),
		})
	}

	s.Apply(fsm.EncodeDocumentStep(s.Now, step, next.Document.Canonical()))
	s.Fed, s.documents[fmt.Sprintf("%x", step.Digest)] = next, next.Document.Canonical()
	s.grow(3)
	wantExport(t, cfg, 8, 4)
	wantValid(t, cfg, s.name(), 8)
}

func TestExport_RejectsForgedCertificate(t *testing.T) {
	for forged, kept := range []int64{0, 101} {
		s := newSource(t, oneRegion()).grow(100, 100)
		note := []byte(s.certificates[forged].Note)
		note[len(note)-20] = map[bool]byte{true: 'B', false: 'A'}[note[len(note)-20] == 'A']
		s.certificates[forged].Note = string(note)
		cfg := s.config()
		cfg.Document = nil
		if r, err := Export(t.Context(), cfg); !errors.Is(err, audit.ErrInvalid) || r.Entries != kept {
			t.Errorf("certificate %d is forged: %d entries, error %v; want %d and an error",
				forged, r.Entries, err, kept)
		}
	}
}

func TestExport_CreatesTableForNewGeneration(t *testing.T) {
	s := newSource(t, oneRegion()).grow(110)
	cfg := s.config()
	wantExport(t, cfg, 111, 111)
	root := check.Must(s.ledger.Root(111))
	s.adopt(s.withNewKeys(true), action.RegionRecover,
		map[string]any{
			"survivor": s.Document().Regions[0].Voters[0].NodeKey.String(),
			"entries":  111,
			"root":     fmt.Sprintf("%x", root[:]),
		})

	// A recovered region accepts no other proofs until it is reopened.
	reopen := map[string]any{"region": "a", "generation": check.Must(s.View().Documents().Generations()).ID()}
	s.Accept(s.Fed.Operator("a", s.Now).Sign(action.RegionReopen, reopen, ""))

	s.grow(4)
	wantExport(t, cfg, 117, 117)
	wantValid(t, cfg, s.name(), 111)
	wantValid(t, cfg, table.Name{Namespace: s.Document().Name, Table: "a_2"}, 117)
}

func TestFollow_RetriesOnlyTransientErrors(t *testing.T) {
	s := newSource(t, oneRegion()).grow(10)
	cfg, registry := s.config(), prometheus.NewRegistry()
	cfg.Token = "secret"
	s.onEntries = func(_ tlog.Tile, token string, _ []byte) error {
		if token != cfg.Token {
			return fmt.Errorf("the token is %q", token)
		}
		return nil
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var got []string
	steps := []func(){
		func() { s.down.Store(false) }, func() { s.grow(5).down.Store(true) }, func() { s.down.Store(false) }, stop,
	}
	s.down.Store(true)
	err := Follow(ctx, cfg, time.Millisecond, registry, func(_ Report, err error) {
		m := map[string]float64{}
		for _, f := range check.Must(registry.Gather()) {
			m[f.GetName()] = f.GetMetric()[0].GetGauge().GetValue() + f.GetMetric()[0].GetCounter().GetValue()
		}
		got = append(got, fmt.Sprint(m["bizra_lake_entries"], m["bizra_lake_attested_entries"], m["bizra_lake_failures_total"], m["bizra_lake_last_success_timestamp_seconds"] > 0, err))
		steps[len(got)-1]()
	})
	want := []string{
		"0 0 1 false the node is down", "11 11 1 true <nil>", "11 11 2 true the node is down", "16 16 2 true <nil>",
	}
	if err != nil || !slices.Equal(got, want) {
		t.Fatalf("entries, attested, failures, success and error of each export:\n%q, %v\nwant %q", got, err, want)
	}

	refusal := &wire.Problem{Status: 401}
	s.grow(1).onEntries = func(tlog.Tile, string, []byte) error { return refusal }
	for src, want := range map[*source]error{s: refusal, newSource(t, oneRegion()).grow(30): ErrOtherLedger} {
		cfg.Source = src
		wantError(t, Follow(t.Context(), cfg, time.Millisecond, nil, func(_ Report, err error) {
			t.Fatalf("it goes on after %v",
				err)
		}), want, "")
	}
}

// calls adds a registration, a session, a refused call and responses of models. The last two responses are hostile.
func (s *source) calls() *source {
	a, at := s.Session("ada", "work")
	step := func(to string, more ...any) {
		if r := s.Submit(a.Sign("session.transition", fsmtest.Transition(at.Session, to, more...), at.Head))[0]; r.Accepted() {
			at = r
		} else if !r.HasEntry {
			s.t.Fatal(r.Message())
		}
	}

	step("computing", "effects", []any{
		map[string]any{"does": "delete", "what": "data", "where": "remote", "labels": []string{"production"}},
	})
	for i, inference := range []map[string]any{
		{"model": "small", "input_tokens": 10, "cached_tokens": 2, "output_tokens": 20, "cost": 300, "took_ms": 5},
		{
			"model":         "\x00\x1b[2J'\"\u202e😀",
			"input_tokens":  claimedMax,
			"cached_tokens": claimedMax + 1,
			"output_tokens": -1,
			"cost":          1e300,
			"took_ms":       nil,
		},
		{"model": []any{1}, "input_tokens": "many", "cost": map[string]any{}, "took_ms": 1},
	} {
		step("computing")
		step("validated", "meta", map[string]any{"description": "the answer of a model", "inference": inference})
		a, at = s.Session(fmt.Sprint("bob", i), fmt.Sprint("work", i))
	}

	s.certify()
	return s
}

func TestColumns(t *testing.T) {
	s := newSource(t, oneRegion()).calls()
	cfg := s.config()
	check.Must(Export(t.Context(), cfg))
	rows, _ := readTable(t, cfg, s.name())
	for index, want := range map[int]row{
		0: {
			"action":  "genesis",
			"time":    arrow.Timestamp(s.Now * 1000),
			"agent":   nil,
			"outcome": nil,
			"entry":   string(check.Must(s.ledger.Entry(0))),
		},
		1: {"action": "agent.register", "verdict": nil, "session": nil},
		4: {
			"agent":   "ada",
			"session": "work",
			"outcome": "denied",
			"verdict": "held",
			"owner":   "owner-of-ada",
			"rule":    "production",
			"effects": []string{"delete data remote production"},
			"labels":  []string{"production"},
		},
		5: {
			"outcome": "accepted",
			"state":   "computing",
			"tool":    "advance_session",
			"effects": []string{"run code project"},
			"labels":  nil,
			"cost":    nil,
		},
		6: {
			"model":         "small",
			"input_tokens":  int64(10),
			"cached_tokens": int64(2),
			"output_tokens": int64(20),
			"cost":          int64(300),
		},
		11: {
			"model":         "\x00\x1b[2J'\"\u202e😀",
			"input_tokens":  int64(claimedMax),
			"cached_tokens": int64(claimedMax),
			"output_tokens": int64(0),
			"cost":          int64(claimedMax),
		},
		16: {"outcome": "accepted", "model": nil, "input_tokens": int64(0), "cost": nil},
	} {
		for name, value := range want {
			if !reflect.DeepEqual(rows[index][name], value) {
				t.Errorf("row %d has the %s %#v, want %#v; reason %v",
					index, name, rows[index][name], value, rows[index]["reason"])
			}
		}
	}
	wantValid(t, cfg, s.name(), int64(len(rows)))

	refused := check.Must(entry.Parse([]byte(rows[6]["entry"].(string))))
	refused.Outcome.Code = 10
	if r := rowOf(refused, ""); r["cost"] != nil || r["model"] != "small" {
		t.Errorf("a denied response has the model %v and the cost %v, want a model without a cost",
			r["model"], r["cost"])
	}
}

func TestColumns_EffectsAreNullExceptForCalls(t *testing.T) {
	s := newSource(t, oneRegion())
	agent, at := s.Session("ada", "work")
	call := fsmtest.Transition(at.Session, "computing", "effects", []any{},
		"tool", "Bash", "input", map[string]any{"command": "true"})
	s.Submit(agent.Sign("session.transition", call, at.Head))
	s.certify()

	cfg := s.config()
	check.Must(Export(t.Context(), cfg))
	rows, _ := readTable(t, cfg, s.name())
	if got := rows[3]["effects"]; got != nil {
		t.Errorf("a step that is no call has the effects %#v, want null", got)
	}
	if got := rows[4]["effects"]; !reflect.DeepEqual(got, []string{}) {
		t.Errorf("a call without effects has %#v, want an empty list", got)
	}
	wantValid(t, cfg, s.name(), int64(len(rows)))
}

func TestColumns_MetaCannotRelabelCall(t *testing.T) {
	s := newSource(t, oneRegion())
	agent, at := s.Session("ada", "work")
	first := s.Accept(agent.Sign("session.transition", fsmtest.Transition("work", "computing"), at.Head))
	second := s.Accept(agent.Sign("session.transition", map[string]any{
		"session": "work", "tool": "lookup", "previous": "failed",
		"meta": map[string]any{
			"verdict": "withheld", "result": "done", "person": "victim", "rule": "home", "stand_in": true,
			"inference": map[string]any{"model": "small"},
		},
	}, first.Head))

	got := rowOf(check.Must(s.View().Entry(second.Index)), "")
	added := []string{strings.Join(effect.UnknownTool().Words(), " ")}
	for name, want := range (row{"verdict": "allowed", "owner": "owner-of-ada", "rule": nil, "model": nil, "result": "done", "previous": "failed", "effects": added}) {
		if !reflect.DeepEqual(got[name], want) {
			t.Errorf("the call has the %s %#v, want %#v", name, got[name], want)
		}
	}
}

func TestColumns_ClampTimesOfEntriesWithoutProof(t *testing.T) {
	var rows []row
	for _, e := range []*entry.Entry{
		{Kind: entry.KindVersion, TimeMillis: millisMax},
		{Kind: entry.KindEpoch, TimeMillis: 1 << 62, Outcome: entry.Outcome{Epoch: &outcome.Epoch{}}},
		{Kind: entry.KindVersion, TimeMillis: 5, AheadMillis: 6},
	} {
		rows = append(rows, rowOf(e, "text"))
		rows[len(rows)-1]["idx"] = int64(len(rows) - 1)
	}

	name := table.Name{Namespace: "f", Table: "a"}
	stored, _ := readTable(t, Config{Lake: forgeLake(t, name, rows, nil)}, name)
	if got, want := fmt.Sprint(stored), "[map[action:version entry:text idx:0 time:253402300799999000] "+
		"map[action:epoch entry:text idx:1 time:253402300799999000] map[action:version entry:text idx:2 time:0]]"; got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestInOrder_LimitsJobsAhead(t *testing.T) {
	started := 0
	full := make(chan struct{})
	for range inOrder(t.Context(), func(_ context.Context, start func(func() (int, error)) bool) error {
		for more := true; more; more = start(func() (int, error) { return 0, nil }) {
			started++
			if started == jobsAhead+2 { // one in use, and one that waits for room
				close(full)
			}
		}
		return nil
	}) {
		<-full
		break
	}

	if started != jobsAhead+2 {
		t.Errorf("%d jobs were started, want %d", started, jobsAhead+2)
	}
}
