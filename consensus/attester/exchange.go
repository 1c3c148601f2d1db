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
	// frameBytesMax limits requests and responses: the messages and some names.
	frameBytesMax    = attest.ExchangeBytesMax + 32<<10
	perPeerPerSecond = 4 // exchanges per peer
	perPeerBurst     = 16
	perRegionMax     = 4 // concurrent exchanges with all voters of a region
	// servedMax leaves room for every region's maximum, so that hostile regions can't keep others out.
	servedMax = perRegionMax * federation.RegionsMax
)

func (d *Driver) serveExchanges() *p2p.Server {
	limits := p2p.Limits{
		RequestBytesMax:  frameBytesMax,
		ResponseBytesMax: frameBytesMax,
		ConcurrentMax:    servedMax,
		PerPeerMax:       perRegionMax,
		PerRegionMax:     perRegionMax,
		PerPeerPerSecond: perPeerPerSecond,
		PerPeerBurst:     perPeerBurst,
		Timeout:          exchangeTimeout,
	}
	return p2p.Serve(d.cfg.Host, d.cfg.Access, p2p.ProtocolAttest, limits, d.handleExchangeRequest)
}

// handleExchangeRequest checks the request of another region's voter, and waits until run has answered it.
func (d *Driver) handleExchangeRequest(
	ctx context.Context, from peer.ID, request *attest.Exchange,
) (*attest.Exchange, error) {
	if err := request.Check(); err != nil {
		return nil, &p2p.RemoteError{Code: "exchange", Detail: err.Error()}
	}
	if request.Region == d.cfg.Attest.Region || !d.cfg.Access.Place(from).Of(request.Region) {
		detail := fmt.Sprintf("%v is not a known voter of another region %.63q",
			from, request.Region)
		return nil, &p2p.RemoteError{Code: "exchange", Detail: detail}
	}

	if d.isMuted() {
		return nil, &p2p.RemoteError{Code: "exchange", Detail: ErrEntriesLost.Error()}
	}

	in := &incomingExchange{region: request.Region, request: request, response: make(chan *attest.Exchange, 1)}
	return d.inbox.awaitResponse(ctx, in)
}

// respondToExchange passes a request to the machine and returns its response. Only run may call it.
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

// startExchange starts an exchange with the next voter of a region, as soon as none with this region is running. Only
// run may call it.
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

// finishExchanges starts the exchanges that have waited for those with some regions. Only run may call it.
func (d *Driver) finishExchanges(regions []string) error {
	for _, region := range regions {
		isQueued := d.queuedExchanges[region]
		delete(d.queuedExchanges, region)
		delete(d.activeExchanges, region)
		if !isQueued || !d.leading {
			continue
		}

		if err := d.performOutput(attest.Offer{Region: region}); err != nil {
			return err
		}
	}
	return nil
}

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
