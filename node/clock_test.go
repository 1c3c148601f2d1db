package node

import (
	"fmt"
	"log/slog"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// skewedEnv is an environment whose clock is ahead. It is also the node's log writer, and records whether one expected
// warning was logged.
type skewedEnv struct {
	Env
	ahead   time.Duration
	warning string
	warned  atomic.Bool
}

func (e *skewedEnv) Wall() time.Time { return time.Now().Add(e.ahead) }

func (e *skewedEnv) Write(line []byte) (int, error) {
	if strings.Contains(string(line), e.warning) {
		e.warned.Store(true)
	}
	return len(line), nil
}

func (e *skewedEnv) startNode(t *testing.T, dir string, join ...string) *Node {
	t.Helper()
	e.Env = OSEnv()
	cfg := Config{
		DataDir: dir, Listen: []string{"/ip4/127.0.0.1/tcp/0"}, Join: join, HTTP: "127.0.0.1:0",
		CallIndexPath: filepath.Join(t.TempDir(), "callindex.db"), Env: e, Log: slog.New(slog.NewTextHandler(e, nil)),
	}
	cfg.API.Open = true
	n, err := Start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = n.Close() })
	awaitReady(t, n)
	return n
}

// awaitGaugeNear waits until a gauge is within an hour of a number of seconds.
func awaitGaugeNear(t *testing.T, n *Node, name string, want float64) {
	t.Helper()
	got := math.NaN()
	isClose := func() bool {
		families, _ := n.registry.Gather()
		for _, family := range families {
			if family.GetName() == name {
				got = family.GetMetric()[0].GetGauge().GetValue()
			}
		}
		return math.Abs(got-want) < time.Hour.Seconds()
	}
	if !check.Within(check.Patience, isClose) {
		t.Errorf("%s is %v, want about %v", name, got, want)
	}
}

func TestClockSkew_ReportsLogTimeAhead(t *testing.T) {
	check.E2E(t)
	t.Parallel()

	const ahead = 400 * 24 * time.Hour
	dir, fed := newVoterDataDir(t)
	closeNode(t, (&skewedEnv{ahead: ahead}).startNode(t, dir))

	corrected := &skewedEnv{warning: "log time is ahead"}
	n := corrected.startNode(t, dir)
	region, err := client.New(client.Config{URLs: []string{n.HTTPAddress()}})
	if err != nil {
		t.Fatal(err)
	}
	defer region.Close()

	now := time.Now()
	token := grant.Batch{Add: []grant.Item{{Kind: grant.KindToken, Role: grant.Reader, Key: grant.HashToken("t")}}}
	proof := fed.Operator("a", now.UnixMilli()).Sign(action.AccessGrant, token.Data(fed.Document, "a"), "")
	for range 2 { // a retry gets its receipt from the ledger
		receipt, err := region.Submit(t.Context(), proof.Canonical())
		if err != nil || receipt.ClockTime.Time().Sub(now).Abs() > time.Hour || receipt.Time.Time().Sub(now) < ahead/2 {
			t.Fatalf("got the receipt %+v, %v; want log time and the time of day", receipt, err)
		}
	}

	status, err := region.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if got := status.Findings; !slices.ContainsFunc(got, func(p wire.Finding) bool {
		return strings.HasPrefix(p.Text, "Log time is")
	}) {
		t.Errorf("the problems are %+v, want log time among them", got)
	}

	awaitGaugeNear(t, n, "bizra_ledger_time_ahead_seconds", ahead.Seconds())
	awaitGaugeNear(t, n, "bizra_ledger_time_ahead_until_timestamp_seconds", float64(now.Add(2*ahead).Unix()))
	if !check.Within(check.Patience, corrected.warned.Load) {
		t.Errorf("the log lacks %q", corrected.warning)
	}
}

func TestClockSkew_ReadReplicaLogsOffset(t *testing.T) {
	check.E2E(t)
	t.Parallel()

	dir, fed := newVoterDataDir(t)
	voter := new(skewedEnv).startNode(t, dir)
	wrong := &skewedEnv{ahead: 3 * time.Hour, warning: "clock skew detected"}
	wrong.startNode(t, admitReadReplica(t, fed, fed.Operator("a", time.Now().UnixMilli()), voter), voter.Addresses()...)

	if !check.Within(check.Patience, wrong.warned.Load) {
		t.Errorf("the log lacks %q", wrong.warning)
	}
}

func TestClockSkew_EntriesAreFoundByClockTime(t *testing.T) {
	check.E2E(t)
	t.Parallel()

	// The clock is right for entries 0 and 1, ahead for entry 2, and right again for entries 3 and 4.
	dir, fed := newVoterDataDir(t)
	began := time.Now().Add(-time.Minute)
	var region *client.Client
	var n *Node
	for i, ahead := range []time.Duration{0, 24 * time.Hour, 0, 0} {
		if n != nil {
			closeNode(t, n)
		}
		n = (&skewedEnv{ahead: ahead}).startNode(t, dir)
		region = check.Must(client.New(client.Config{URLs: []string{n.HTTPAddress()}}))
		t.Cleanup(region.Close)

		key := grant.HashToken(fmt.Sprint(i))
		token := grant.Batch{Add: []grant.Item{{Kind: grant.KindToken, Role: grant.Reader, Key: key}}}
		operator := fed.Operator("a", time.Now().Add(ahead).UnixMilli())
		proof := operator.Sign(action.AccessGrant, token.Data(fed.Document, "a"), "", func(d *pci.Draft) { d.Nonce = key })
		check.NoError(t, check.Must(region.Submit(t.Context(), proof.Canonical())).Err())
	}

	ctx := client.AwaitIndex(t.Context(), func(wire.IndexLag) {})
	later := time.Now().Add(time.Hour)
	for _, c := range []struct {
		query wire.EntryQuery
		want  []int64
	}{
		{wire.EntryQuery{Until: later}, []int64{4, 3, 1, 0}},
		{wire.EntryQuery{Since: began, Until: later, OldestFirst: true, Limit: 3}, []int64{0, 1, 3}},
		{wire.EntryQuery{Until: later, Before: 4, Limit: 2}, []int64{3, 1}},
		{wire.EntryQuery{Since: later}, []int64{2}},
	} {
		var got []int64
		for _, entry := range check.Must(region.Entries(ctx, c.query, "")).Entries {
			got = append(got, entry.Index)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%+v finds %v, want %v", c.query, got, c.want)
		}
	}
}
