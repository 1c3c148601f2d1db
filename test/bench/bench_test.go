package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/proc"
	"github.com/bizra/bizra/test/kit/workload"
)

// TestMain lets the test binary run as the servers that the tests start.
func TestMain(m *testing.M) {
	if !beServer(os.Args[1:]) {
		m.Run()
	}
}

func TestRun_SendsEachRequestOnce(t *testing.T) {
	l := load{Name: "test", Clients: 7, PerRequest: 3, Requests: 100}
	var sent [100]atomic.Int32
	m, err := run(t.Context(), l, func(_ context.Context, client, n int) error {
		if client < 0 || client >= l.Clients {
			t.Errorf("client %d", client)
		}
		sent[n].Add(1)
		return nil
	})
	if err != nil || m.Rate <= 0 || m.P50 > m.P99 {
		t.Fatalf("the run measured %+v, %v; want a rate and ordered latencies", m, err)
	}

	for n := range sent {
		if got := sent[n].Load(); got != 1 {
			t.Errorf("request %d was sent %d times", n, got)
		}
	}
}

func TestRun_ReturnsFirstError(t *testing.T) {
	broken := errors.New("broken")
	_, err := run(t.Context(), load{Name: "test", Clients: 4, PerRequest: 1, Requests: 50}, func(_ context.Context, _, n int) error {
		if n == 10 {
			return broken
		}
		return nil
	})
	if !errors.Is(err, broken) || !strings.Contains(err.Error(), "request 10") {
		t.Errorf("error %v", err)
	}
}

func TestQuantile(t *testing.T) {
	sorted := make([]time.Duration, 200)
	for i := range sorted {
		sorted[i] = time.Duration(i + 1)
	}

	for percent, want := range map[int]time.Duration{1: 2, 50: 100, 99: 198, 100: 200} {
		if got := quantile(sorted, percent); got != want {
			t.Errorf("%d %% of 1 to 200 do not exceed %d, want %d", percent, got, want)
		}
	}

	if got := quantile(sorted[:1], 50); got != 1 {
		t.Errorf("of one value %d", got)
	}
}

func TestReport(t *testing.T) {
	r := report{Loads: []*compared{
		{
			load:  load{Name: "one", Clients: 1, PerRequest: 1},
			Etcd:  series{Rounds: []measured{{Rate: 90, P50: 1}, {Rate: 100, P50: 2}, {Rate: 140, P50: 3}}},
			Bizra: series{Rounds: []measured{{Rate: 300, P50: 4}, {Rate: 200, P50: 3}}},
		},
		{
			load:  load{Name: "many", Clients: 1, PerRequest: 64},
			Etcd:  series{Rounds: []measured{{Rate: 1000, P50: 1}}},
			Comet: series{Rounds: []measured{{Rate: 40, P50: 1}}},
			Bizra: series{Rounds: []measured{{Rate: 500, P50: 1}}},
		},
		{load: load{Name: "alone", Clients: 1, PerRequest: 1}, Bizra: series{Rounds: []measured{{Rate: 500, P50: 1}}}},
	}}

	r.finish()
	one, many := r.Loads[0], r.Loads[1]
	if one.Etcd.Rate != 100 || one.Etcd.RateMin != 90 || one.Etcd.RateMax != 140 || one.Bizra.Rate != 250 || one.RateRatio != 2.5 || one.P50Ratio != 1.75 {
		t.Errorf("the first load is %+v, want the medians 100 and 250, and the ratios 2.5 and 1.75", one)
	}
	if many.RateRatio != 0.5 || r.Loads[2].RateRatio != 0 {
		t.Errorf("%+v and %+v", many, r.Loads[2])
	}

	var text strings.Builder
	if err := r.table(&text); err != nil || !strings.Contains(text.String(), "50 %") || !strings.Contains(text.String(), "1.75") {
		t.Errorf("the table lacks the spread or the ratio (%v):\n%s", err, text.String())
	}
	if got := text.String(); !strings.Contains(got, "cometbft") || !strings.Contains(got, "12.50") || strings.Contains(got, "tessera") {
		t.Errorf("want a ratio to CometBFT of 12.50 and no row of Tessera:\n%s", got)
	}

	if got := strings.Join(strings.Fields(text.String()), " "); !strings.Contains(got, "one bizra 250 250 ") {
		t.Errorf("want 250 tool calls beside 250 transitions:\n%s", text.String())
	}

	path := t.TempDir() + "/bench.json"
	if err := r.write(path); err != nil {
		t.Fatal(err)
	}
	if b, err := os.ReadFile(path); err != nil || !strings.Contains(string(b), `"rate_ratio": 2.5`) {
		t.Errorf("the JSON lacks the ratio 2.5 (%v):\n%s", err, b)
	}
}

func TestReport_ComparesBusiestServers(t *testing.T) {
	r := report{Loads: []*compared{{
		load:     load{Name: "all"},
		Bizra:    series{Rounds: []measured{{Rate: 900, BusiestMicros: 300, P50: 10, ServerMicros: 800}}},
		Baseline: series{Rounds: []measured{{Rate: 600, BusiestMicros: 400, P50: 20, ServerMicros: 1000}}},
		Comet:    series{Rounds: []measured{{Rate: 1200, BusiestMicros: 250, P50: 40, ServerMicros: 500}}},
	}}}
	r.finish()

	var text strings.Builder
	if err := r.table(&text); err != nil {
		t.Fatal(err)
	}

	got := strings.Join(strings.Fields(text.String()), " ")
	for _, want := range []string{
		"all bizra 900 900 300 ",
		"all cometbft 1200 - 250 ",
		"all bizra/baseline 1.50 0.75 0.50 0.80 ",
		"all bizra/cometbft 0.75 1.20 0.25 1.60 ",
		"all baseline/cometbft 0.50 1.60 0.50 2.00 ",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("the table lacks %q:\n%s", want, text.String())
		}
	}
}

func TestProcessorTime(t *testing.T) {
	before, err := proc.CPUMicros(os.Getpid())
	if err != nil {
		t.Fatal(err)
	}

	deadline := time.Now().Add(time.Minute)
	for after := before; after == before; {
		if time.Now().After(deadline) {
			t.Fatal("after a minute of work no processor time was used")
		}
		if after, err = proc.CPUMicros(os.Getpid()); err != nil {
			t.Fatal(err)
		}
	}

	if _, err := proc.CPUMicros(-1); err == nil {
		t.Error("a process that does not exist has used processor time")
	}
}

func TestFlags(t *testing.T) {
	var errs strings.Builder
	if o, err := parse([]string{"--bizra", "x/bizra", "--rounds", "2"}, &errs); err != nil || o.dir != "x" || o.rounds != 2 {
		t.Errorf("parse returned %+v, %v; want the folder x and 2 rounds", o, err)
	}
	for _, args := range [][]string{{"more"}, {"--rounds", "-1"}, {"--idle", "-1s"}} {
		if _, err := parse(args, &errs); err == nil {
			t.Errorf("%q is taken", args)
		}
	}
}

// Each system that runs beside one region starts, has exactly the acknowledged operations, and leaves no process
// behind.
func TestSystems(t *testing.T) {
	key, err := pci.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}

	b := bench{
		options: options{etcd: true, tessera: true, bound: true},
		setup:   setupPlain,
		bizra: &federation{regions: []*region{{
			agents: []client.Sender{{Key: key, AgentID: "alice"}},
			known:  client.Context{Region: "a", PolicyHash: "p"},
		}}},
	}

	for _, e := range b.entrants() {
		if e.name == "bizra" {
			continue // needs the bizra program
		}
		t.Run(e.name, func(t *testing.T) {
			t.Parallel()
			s, err := e.start(t.Context(), t.TempDir())
			if err != nil {
				t.Fatal(err)
			}

			pids := s.pids()
			defer func() {
				s.close()
				for _, pid := range pids {
					if _, err := proc.CPUMicros(pid); err == nil {
						t.Errorf("process %d is left", pid)
					}
				}
			}()

			for round, l := range []load{
				{Name: "one", Clients: 3, PerRequest: 1, Requests: 6},
				{Name: "many", Clients: 2, PerRequest: 5, Requests: 4},
			} {
				if m, err := timed(t.Context(), s, l, round); err != nil || m.Rate <= 0 {
					t.Errorf("the round measured %+v, %v; want a rate above 0", m, err)
				}
			}
		})
	}
}

// TestBound_VerifiesSignatures checks that the bound's server accepts proofs with a valid signature, and no others.
func TestBound_VerifiesSignatures(t *testing.T) {
	key, err := pci.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}

	agent := workload.Agent{
		Signer: client.Sender{Key: key, AgentID: "alice"},
		Known:  client.Context{Region: "a", PolicyHash: "p"},
	}
	env, err := agent.Sign(workload.OpenStep("a", "s"))
	if err != nil {
		t.Fatal(err)
	}

	waiting := make(chan *verified)
	go verify(waiting)
	defer close(waiting)

	server := taker(func(_ context.Context, lines [][]byte) error { return verifyAll(lines, waiting) })
	good := string(env.Canonical())
	for _, c := range []struct {
		body string
		want int
	}{{good, 1}, {good + "\n" + good, 2}, {strings.Replace(good, `"alice"`, `"mallory"`, 1), 0}, {"{}", 0}} {
		w := httptest.NewRecorder()
		server(w, httptest.NewRequest(http.MethodPost, "/v1/proofs", strings.NewReader(c.body)))
		if got := strings.Count(w.Body.String(), `"committed"`); got != c.want || (w.Code == http.StatusOK) != (c.want > 0) {
			t.Errorf("%d answers for %.80s, want %d: %s", got, c.body, c.want, w.Body)
		}
	}
}

func TestPlot(t *testing.T) {
	measuredAt := series{Rate: 1000, P50: 5, BusiestMicros: 50}
	r := report{Loads: []*compared{
		{load: load{Setup: setupPlain, Clients: 64, PerRequest: 1}, Etcd: measuredAt, Bizra: measuredAt},
		{load: load{Setup: setupPlain, Clients: 64, PerRequest: 64}, Etcd: measuredAt, Bizra: measuredAt},
		{load: load{Setup: setupFollower, Clients: 64, PerRequest: 1}, Etcd: measuredAt, Bizra: measuredAt},
	}}

	// The fastest rate is at the right edge, and 5 ms are one of three decades above the bottom.
	picture := r.plot()
	if got := strings.Count(picture, `<circle cx="700" cy="253"`); got != 2 {
		t.Errorf("the plot has %d points at 700, 253, want those of the first load:\n%s", got, picture)
	}

	// 50 µs are at the bottom of the second chart.
	if got := strings.Count(picture, `<circle cx="700" cy="660"`); got != 2 {
		t.Errorf("%d points show the busiest server's CPU time, want 2:\n%s", got, picture)
	}
}

// TestRegion_CountsOnlyGatedTransitions checks that a request fails unless each of its proofs was accepted after FATE
// had judged it.
func TestRegion_CountsOnlyGatedTransitions(t *testing.T) {
	key, err := pci.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}

	const gated = `{"code":0,"finality":"committed","digest":"DIGEST","head":"DIGEST","index":1,"state":"computing","budget":{},"ntu":{},"fate":{"passed":true}}`
	for name, c := range map[string]struct{ second, want string }{
		"gated": {gated, ""},
		"opened session": {
			`{"code":0,"finality":"committed","digest":"DIGEST","index":2,"state":"init"}`,
			"no transition that FATE has passed",
		},
		"refused": {
			`{"code":12,"finality":"committed","digest":"DIGEST","index":2,"message":"over budget","ntu":{},"fate":{"passed":true}}`,
			"over budget",
		},
		"no budget":     {strings.Replace(gated, `"budget":{},`, "", 1), "got no budget"},
		"no entry":      {strings.Replace(gated, `"index":1,`, "", 1), "names no entry"},
		"another proof": {strings.Replace(gated, "DIGEST", "00", 1), "different proof"},
		"no receipt":    {"", "response line 2"},
	} {
		t.Run(name, func(t *testing.T) {
			server := httptest.NewServer(taking(t, gated, c.second))
			defer server.Close()

			sdk, err := client.New(client.Config{URLs: []string{server.URL}})
			if err != nil {
				t.Fatal(err)
			}
			defer sdk.Close()

			ada, head := &workload.Agent{Signer: client.Sender{Key: key}}, strings.Repeat("a", 64)
			for _, sessions := range []caller{
				{ada.Walk("s1", head), ada.Walk("s2", head)},
				{ada.Walk("chained", head)},
			} {
				_, _, err = sessions.step(t.Context(), sdk, load{PerRequest: 2})
				if (err == nil) != (c.want == "") || !strings.Contains(fmt.Sprint(err), c.want) {
					t.Errorf("%d sessions: error %v, want %q", len(sessions), err, c.want)
				}
			}
		})
	}
}

// taking answers the proofs of a request with these receipts, in which it replaces DIGEST.
func taking(t *testing.T, receipts ...string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", wire.MediaNDJSON)
		for lines, i := bufio.NewScanner(r.Body), 0; lines.Scan(); i++ {
			env, err := pci.Decode(lines.Bytes())
			if err != nil {
				t.Error(err)
				return
			}
			fmt.Fprintln(w, strings.ReplaceAll(receipts[i], "DIGEST", fmt.Sprintf("%x", env.Digest())))
		}
	}
}
