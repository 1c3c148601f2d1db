package attester

import (
	"context"
	"fmt"
	"slices"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/internal/progress"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
)

// Limits of the streams of /bizra/attest/1.0.0.
const (
	// frameBytesMax limits requests and responses: the messages, plus some region names.
	frameBytesMax    = attest.ExchangeBytesMax + 32<<10
	perPeerPerSecond = 4 // exchanges per peer
	perPeerBurst     = 16
	perRegionMax     = 4 // concurrent exchanges with all voters of a region
	// servedStreamsMax leaves room for every region's maximum, so that hostile regions can't keep others out.
	servedStreamsMax = perRegionMax * federation.RegionsMax
)

// serveExchanges serves [p2p.ProtocolAttest], on which the voters of other regions exchange the attestation messages
// that gossip has lost.
func (d *Driver) serveExchanges() *p2p.Server {
	limits := p2p.Limits{
		RequestBytesMax:  frameBytesMax,
		ResponseBytesMax: frameBytesMax,
		ConcurrentMax:    servedStreamsMax,
		PerPeerMax:       perRegionMax,
		PerRegionMax:     perRegionMax,
		PerPeerPerSecond: perPeerPerSecond,
		PerPeerBurst:     perPeerBurst,
		Timeout:          exchangeTimeout,
	}
	return p2p.Serve(d.cfg.Host, d.cfg.Access, p2p.ProtocolAttest, limits, d.handleExchangeRequest)
}

// handleExchangeRequest serves an exchange, in which two regions send each other the attestation messages that gossip
// has lost. It checks the request, and that its sender is a voter of the other region that it names. It then passes the
// request to [Driver.run] and waits for the response.
func (d *Driver) handleExchangeRequest(
	ctx context.Context, from peer.ID, request *attest.Exchange,
) (*attest.Exchange, error) {
	if err := request.Check(); err != nil {
		return nil, &p2p.RemoteError{Code: "exchange", Detail: err.Error()}
	}
	if request.Region == d.cfg.Attest.Region || !d.cfg.Access.Place(from).IsInRegion(request.Region) {
		detail := fmt.Sprintf("%v is not a known voter of another region %.63q",
			from, request.Region)
		return nil, &p2p.RemoteError{Code: "exchange", Detail: detail}
	}

	// This region has lost entries, so it must not send signatures, which could contradict ones that it has forgotten.
	if d.isMuted() {
		return nil, &p2p.RemoteError{Code: "exchange", Detail: ErrEntriesLost.Error()}
	}

	in := &incomingExchange{region: request.Region, request: request, response: make(chan *attest.Exchange, 1)}
	return d.inbox.awaitResponse(ctx, in)
}

// respondToExchange passes another region's request to the machine, and gives the waiting handler the machine's
// response: the attestation messages that this region has and the other lacks. Only run may call it.
func (d *Driver) respondToExchange(in *incomingExchange) error {
	d.metrics.exchanges.WithLabelValues("answered").Inc()
	if err := d.stepMachine(attest.Exchanged{Region: in.region, Exchange: in.request}); err != nil {
		return err
	}
	response, err := d.machine.Exchange(in.region)
	if err != nil {
		return err
	}
	in.response <- response
	return nil
}

// startExchange calls a voter of a region in the background, to exchange the attestation messages that gossip has lost.
// The response arrives through the inbox. If an exchange with that region is already running, it queues another
// instead. Only run may call it.
func (d *Driver) startExchange(region string) error {
	if d.activeExchanges[region] {
		d.queuedExchanges[region] = true
		return nil
	}

	voters := slices.DeleteFunc(d.cfg.Access.ForeignVoters(region), func(p peer.ID) bool {
		return p == d.cfg.Host.ID()
	})
	if len(voters) == 0 {
		return nil
	}

	// Rotate among the voters, so that an exchange eventually reaches the leader even if some voters are down.
	to := voters[d.exchangeCounts[region]%len(voters)]
	d.exchangeCounts[region]++
	request, err := d.machine.Exchange(region)
	if err != nil {
		return err
	}

	d.activeExchanges[region] = true
	d.tasks.Go(func() {
		defer d.inbox.update(func(w *pendingEvents) { w.endedExchanges = append(w.endedExchanges, region) })

		response, err := d.sendExchange(to, region, request)
		if err != nil {
			if d.ctx.Err() == nil {
				d.metrics.exchanges.WithLabelValues("failed").Inc()
				d.cfg.Logger.Debug("exchange with another region failed", "region", region, "peer", to, "error", err)
			}
			return
		}

		d.metrics.exchanges.WithLabelValues("asked").Inc()
		d.inbox.update(func(w *pendingEvents) {
			w.responses = append(w.responses, attest.Exchanged{Region: region, Exchange: response})
		})
	})

	return nil
}

// finishExchanges records that the exchanges with these regions, direct calls for lost messages, have ended. Only one
// runs per region, so it starts those that were queued behind them, if this node is still the leader. Only run may call
// it.
func (d *Driver) finishExchanges(regions []string) error {
	for _, region := range regions {
		isQueued := d.queuedExchanges[region]
		delete(d.queuedExchanges, region)
		delete(d.activeExchanges, region)
		if !isQueued || !d.leading {
			continue
		}

		if err := d.performOutput(attest.RequestExchange{Region: region}); err != nil {
			return err
		}
	}
	return nil
}

// sendExchange sends an exchange request to a voter of a region, and returns the response if it is within the limits
// and names that region. The machine verifies its messages.
func (d *Driver) sendExchange(to peer.ID, region string, request *attest.Exchange) (*attest.Exchange, error) {
	ctx, cancel := progress.WithTimeout(d.ctx, exchangeTimeout)
	defer cancel()

	var response attest.Exchange
	if err := p2p.CallLimit(ctx, d.cfg.Host, to, p2p.ProtocolAttest, frameBytesMax, request, &response); err != nil {
		return nil, err
	}
	if err := response.Check(); err != nil {
		return nil, err
	}
	if response.Region != region {
		return nil, fmt.Errorf("%v claims to belong to region %.63q, but the ledger of %q lists it as a voter",
			to, response.Region, region)
	}
	return &response, nil
}
