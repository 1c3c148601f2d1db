package pool

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/sdk/wire"

	"github.com/libp2p/go-libp2p/core/peer"
	"golang.org/x/time/rate"

	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/test/kit/check"
)

func TestAdmit_UnknownPeersCannotStarveAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &Provider{
			strangers: allowance{rate: rate.NewLimiter(strangerPerSecond, requestBurst)},
			known:     map[peer.ID]*allowance{"agent": {rate: rate.NewLimiter(agentPerSecond, requestBurst)}},
		}
		var open []func()
		entered := func(name func(i int) peer.ID) (n int) {
			for i := range 100 {
				if leave, ok := p.admitStream(name(i)); ok {
					n, open = n+1, append(open, leave)
				}
			}
			return n
		}

		stranger, agent := func(i int) peer.ID { return peer.ID(rune(i)) }, func(int) peer.ID { return "agent" }
		expect := func(when string, strangers, agents int) {
			t.Helper()
			if s, a := entered(stranger), entered(agent); s != strangers || a != agents {
				t.Errorf("%s, %d streams of strangers and %d of an agent enter, want %d and %d",
					when, s, a, strangers, agents)
			}
		}

		expect("at first", streamsMax, streamsMax)
		<-time.After(time.Second)
		expect("while those are open", 0, 0)
		for _, leave := range open {
			leave()
		}
		expect("a second after the first", strangerPerSecond, agentPerSecond)
	})
}

func TestAdmit_RequiresRegisteredAgentWithLicense(t *testing.T) {
	const buy = "bizra market buy inference 1 --price 1 --key /keys/ada.key --agent-id ada"
	for name, c := range map[string]struct {
		change func(*fakeRegion)
		status int
		want   string
	}{
		"unknown agent":    {func(r *fakeRegion) { r.agent.AgentID = "bob" }, 403, "bizra up --team"},
		"another key":      {func(r *fakeRegion) { r.agent.PublicKey = strings.Repeat("1", 64) }, 403, "not registered"},
		"revoked":          {func(r *fakeRegion) { r.agent.Inactive = true }, 403, "revoked"},
		"chose its owner":  {func(r *fakeRegion) { r.agent.SelfRegistered = true }, 403, "not registered"},
		"no license":       {func(r *fakeRegion) { r.holder.Licenses = nil }, 402, buy},
		"another resource": {func(r *fakeRegion) { r.license.Resource = "gpu" }, 402, buy},
		"sold":             {func(r *fakeRegion) { r.license.Owner = "other" }, 402, buy},
		"lapsed":           {func(r *fakeRegion) { r.license.Lapses = r.holder.Taxed }, 402, buy},
		"tax not covered":  {func(r *fakeRegion) { r.holder.Taxed -= 21 * market.EpochMillis }, 402, buy},
		"tax covered":      {func(r *fakeRegion) { r.holder.Taxed -= 19 * market.EpochMillis }, 200, "answer"},
		"region is down":   {func(r *fakeRegion) { r.err = errors.New("down") }, 503, "failed to look up your agent"},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, respondWith(200, "answer"), TimeMax)
			f.expect(chatRequest, 200, "answer")
			f.region.update(c.change)
			f.expect(chatRequest, c.status, c.want)
		})
	}
}

func TestAdmit_AllowsOneRequestPerLicenseUnit(t *testing.T) {
	synctest.Test(t, checkOneRequestPerLicenseUnit)
}

func checkOneRequestPerLicenseUnit(t *testing.T) {
	f := newFixture(t, hangAfterFirstEvent, TimeMax)
	ctx, hangUp := context.WithCancel(t.Context())
	defer hangUp()
	call, first := f.send(ctx, chatRequest)
	f.expect(chatRequest, 429, "all license units")
	f.region.update(func(r *fakeRegion) { r.agent.Owner, r.license.Owner = "buyer", "buyer" })
	f.expect(chatRequest, 429, "all license units")

	hangUp()
	_, err := io.ReadAll(first.Body)
	_ = first.Body.Close()
	if _, fault := call.Finish("m", "w"); err == nil || fault != nil {
		t.Errorf("an interrupted answer ends with %v, and its receipt has the fault %v; want an error and no fault",
			err, fault)
	}
	f.region.update(func(r *fakeRegion) { r.license.Quantity = 2 })
	for range 2 {
		_, next := f.send(t.Context(), chatRequest)
		defer next.Body.Close() //nolint:gocritic // it stays open until the test ends
		if next.StatusCode != http.StatusOK {
			t.Errorf("with a free unit, the status is %d", next.StatusCode)
		}
	}
	f.expect(chatRequest, 429, "all license units")
}

// failingRegion returns err from one of its methods.
type failingRegion struct {
	*fakeRegion
	method string
	err    error
}

func (r failingRegion) Agent(ctx context.Context, id string) (*wire.AgentRecord, error) {
	if r.method == "Agent" {
		return nil, r.err
	}
	return r.fakeRegion.Agent(ctx, id)
}

func (r failingRegion) Market(ctx context.Context) (*wire.Market, error) {
	if r.method == "Market" {
		return nil, r.err
	}
	return r.fakeRegion.Market(ctx)
}

func (r failingRegion) Holder(ctx context.Context, owner string) (*wire.Holder, error) {
	if r.method == "Holder" {
		return nil, r.err
	}
	return r.fakeRegion.Holder(ctx, owner)
}

// An outage must not tell the caller to register again or to buy a license.
func TestAdmit_TellsOutageFromMissingLicense(t *testing.T) {
	f := newFixture(t, respondWith(http.StatusOK, "{}"), time.Minute)
	for _, method := range []string{"Agent", "Market", "Holder"} {
		f.cfg.Region = failingRegion{f.region, method, io.ErrUnexpectedEOF}
		f.expect(chatRequest, http.StatusServiceUnavailable, "try again later")
	}

	f.cfg.Region = failingRegion{f.region, "Holder", wire.ErrNotFound}
	f.expect(chatRequest, http.StatusPaymentRequired, "has no inference license")

	f.cfg.Region = f.region
	f.region.update(func(r *fakeRegion) { r.err = wire.ErrNotFound })
	f.expect(chatRequest, http.StatusPaymentRequired, "has no inference license")
}

func TestAdmit_RefusesStreamAboveLimitOrAfterClose(t *testing.T) {
	f := newFixture(t, respondWith(200, "answer"), TimeMax)
	f.strangers.streams = streamsMax
	f.expect(chatRequest, http.StatusTooManyRequests, "too many requests")

	f.addKnownAgent("agent")
	check.NoError(t, f.Close())
	if leave, ok := f.admitStream("agent"); ok {
		leave()
		t.Error("a closed provider admits a stream")
	}
}

func TestAdmit_GivesEachAgentOneAllowanceUpToLimit(t *testing.T) {
	f := newFixture(t, nil, TimeMax)
	f.addKnownAgent("first")
	f.known["first"].streams = streamsMax
	f.addKnownAgent("first")
	check.Equal(t, f.known["first"].streams, streamsMax)

	for i := range knownMax {
		f.addKnownAgent(peer.ID(fmt.Sprint(i)))
	}
	check.Equal(t, len(f.known), knownMax)
}
