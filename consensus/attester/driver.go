package attester

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/p2p"
)

// Limits of queues and concurrent work.
const (
	receivedMax  = 1024 // gossip messages that wait for the machine
	appliedMax   = 1024 // Raft results that wait; beyond that, the machine is restarted
	publishMax   = 256  // messages that wait to be published
	proposalsMax = 64   // concurrent Raft proposals
)

const (
	tickInterval     = time.Second
	idleTickInterval = time.Minute // replaces tickInterval; see Config.Alone

)

// Config configures a [Driver].
type Config struct {
	Attest attest.Config
	// SlowKeys reports whether the keys of Attest.Signer are outside this process, so that signing can take a long
	// time.
	SlowKeys func() bool
	Host     host.Host
	Access   *p2p.Access
	// Leading reports whether this node leads its region's Raft. It is called after each event, at least once a
	// second; see [Driver.LeaderChanged].
	Leading func() bool
	// Leader returns the leader that this node's Raft knows, or "". It is called concurrently.
	Leader func() peer.ID
	// Alone says that this node never has peers. The driver then ticks rarely while no checkpoint is waiting for its
	// certificate.
	Alone bool
	// Muted reports whether the region has lost entries. The driver then sends and proposes nothing, not even what it
	// signed before the loss was detected. It may be nil.
	Muted func() bool
	// Propose proposes a command to this region's Raft and returns when it is applied or lost. It is called
	// concurrently, and must return when the context ends.
	Propose func(ctx context.Context, command []byte) error
	// Publish passes a message to gossip, which may lose it. It is called from one goroutine.
	Publish func(topic attest.Topic, data []byte) error
	// OnPublish is called for each message before it waits for its topic's rate limit. It may be nil.
	OnPublish func(topic attest.Topic)
	// OnCertificate is called with each newer certificate, including this region's, and OnAlarm with each alarm, which
	// is also logged. They must not block.
	OnCertificate func(attest.NewCertificate)
	OnAlarm       func(attest.Alarm)
	// OnFailure is called once if the machine's storage or keys fail, after which the driver does nothing. It must not
	// call Close.
	OnFailure func(error)

	Wall    func() time.Time // wall clock
	Metrics prometheus.Registerer
	Logger  *slog.Logger
}

// Driver runs one voter's machine until Close. It is safe for concurrent use. Only Close and Status block, Status for
// at most [statusWait].
type Driver struct {
	cfg            Config
	inbox          *inbox
	server         *p2p.Server
	publishQueue   chan attest.Publish
	signer         *asyncSigner
	metrics        *metrics
	ctx            context.Context
	cancel         context.CancelFunc
	loops          sync.WaitGroup // run and runPublisher
	tasks          sync.WaitGroup // proposals, exchanges and background signatures
	signatureReady chan struct{}  // receives when a background signature is ready

	signatureBudgets sync.Map // a *rate.Limiter by region; see [Driver.awaitSignatureBudget]

	machineLock chan struct{}                        // guards machine; a channel, so that Status can time out
	machine     *attest.Machine                      // only run changes it
	status      atomic.Pointer[attest.MachineStatus] // last result of Status

	// The goroutine of run owns the fields below.
	leading          bool                   // as last reported to the machine
	agreedCheckpoint int64                  // latest checkpoint of this region that a majority agrees on, or -1
	agreedAt         map[int64]time.Time    // when the majority agreed, by number of each uncertified checkpoint
	links            map[string]*regionLink // by region
	proposalSlots    chan struct{}          // semaphore for proposalsMax
}

// New starts a driver, which feeds events to this voter's [attest.Machine] and carries out its outputs. Close ends it.
func New(cfg Config) (*Driver, error) {
	driver := &Driver{
		cfg: cfg,
		inbox: &inbox{
			wake:          make(chan struct{}, 1),
			incoming:      make(chan *heldExchange),
			pendingEvents: pendingEvents{agreedCheckpoint: -1},
		},
		machineLock:      make(chan struct{}, 1),
		publishQueue:     make(chan attest.Publish, publishMax),
		agreedCheckpoint: -1,
		agreedAt:         map[int64]time.Time{},
		signatureReady:   make(chan struct{}, 1),
		links:            map[string]*regionLink{},
		proposalSlots:    make(chan struct{}, proposalsMax),
	}

	driver.ctx, driver.cancel = context.WithCancel(context.Background())

	// Wrap the signer, so that slow or unavailable keys never block the machine.
	driver.signer = &asyncSigner{driver: driver, inner: cfg.Attest.Signer, signatures: map[string][]byte{}}
	driver.cfg.Attest.Signer = driver.signer
	var err error
	if driver.machine, err = attest.New(driver.cfg.Attest, driver.wallMillis()); err != nil {
		driver.cancel()
		return nil, err
	}

	driver.status.Store(new(driver.machine.Status()))
	driver.metrics = newMetrics(cfg.Metrics, driver.Status)
	driver.server = driver.serveExchanges()
	driver.loops.Go(driver.run)
	driver.loops.Go(driver.runPublisher)
	return driver, nil
}

// Close stops the driver and waits for all its goroutines.
func (d *Driver) Close() error {
	d.cancel()
	err := d.server.Close()
	d.loops.Wait()
	d.tasks.Wait()
	return err
}

// statusWait limits how long Status waits for the machine, which may be blocked for half a minute while a Raft snapshot
// is installed.
const statusWait = 100 * time.Millisecond

// Status returns the machine's status, or the previous one if the machine is busy.
func (d *Driver) Status() attest.MachineStatus {
	timer := time.NewTimer(statusWait)
	defer timer.Stop()

	select {
	case d.machineLock <- struct{}{}:
		d.status.Store(new(d.machine.Status()))
		<-d.machineLock
	case <-timer.C:
	}

	st := *d.status.Load()
	st.Unsigned = d.signer.lastFailure() // why this node cannot sign, which the machine does not know
	return st
}

// run owns the attestation state machine. It passes events to it until the driver is closed or a step fails.
func (d *Driver) run() {
	tick := time.NewTicker(tickInterval)
	defer tick.Stop()

	d.LeaderChanged() // this node may lead already

	for {
		// Let a node without peers sleep while no checkpoint waits for its certificate (agreedAt is empty). The ticker
		// need not be stopped, because it wakes the process only while a goroutine is receiving from it.
		tickDue := tick.C
		if d.cfg.Alone && d.leading && len(d.agreedAt) == 0 {
			tickDue = time.After(idleTickInterval)
		}

		var err error
		select {
		case <-d.ctx.Done():
			return
		case <-tickDue:
			err = d.stepMachine(attest.Tick{})
		case <-d.signatureReady:
			err = d.stepMachine(attest.Tick{}) // on a tick, the machine collects delayed signatures
		case <-d.inbox.wake:
			err = d.processInbox()
		case in := <-d.inbox.incoming: // a request from another region
			err = d.holdRequest(in)
		}

		if err == nil {
			err = d.syncLeadership()
		}
		if err != nil {
			if d.ctx.Err() == nil {
				d.cfg.Logger.Error("attestation stopped", "error", err)
				d.cfg.OnFailure(fmt.Errorf("attest: %w", err))
			}
			d.cancel()
			return
		}
	}
}

// syncLeadership tells the machine if this node has gained or lost leadership since the last call. Only run may call
// it.
func (d *Driver) syncLeadership() error {
	leading := d.cfg.Leading()
	if leading == d.leading {
		return nil
	}
	d.leading = leading
	return d.stepMachine(attest.Leading{Leading: leading})
}

// processInbox passes all pending events to the machine, Raft results first. If Raft results were
// missed, it first restarts the machine, which then reads their effects from the state. Only run may call it.
func (d *Driver) processInbox() error {
	pending := d.inbox.drain()
	d.metrics.dropped.WithLabelValues("received").Add(float64(pending.dropped))
	if pending.missedRaftResults {
		if err := d.restartMachine(); err != nil {
			return err
		}
	}

	events := pending.raftResults

	// A majority of the voters has computed the same checkpoint, so the machine may sign it.
	if pending.agreedCheckpoint > d.agreedCheckpoint {
		d.recordAgreement(pending.agreedCheckpoint)
		events = append(events, attest.Agreed{Number: pending.agreedCheckpoint})
	}

	if pending.awaitedSize > 0 {
		events = append(events, attest.Awaited{Size: pending.awaitedSize})
	}

	events = slices.Concat(events, pending.mirrorEvents, pending.received)
	for _, ev := range events {
		if err := d.stepMachine(ev); err != nil {
			return err
		}
	}

	for _, exchange := range pending.responded {
		if err := d.finishExchange(exchange); err != nil {
			return err
		}
	}
	return nil
}

// restartMachine replaces the machine with a new one that reads the applied state. That is needed after Raft results
// were dropped or a snapshot was installed. Only run may call it.
func (d *Driver) restartMachine() error {
	d.cfg.Logger.Warn("attestation missed some results; restarting it from the applied records")
	machine, err := attest.New(d.cfg.Attest, d.wallMillis())
	if err != nil {
		return err
	}

	d.machineLock <- struct{}{}
	d.machine = machine
	<-d.machineLock

	// The new machine knows neither whether this node leads, nor up to which checkpoint the voters agree, so that it
	// may sign. syncLeadership reports the former again.
	d.leading = false
	if d.agreedCheckpoint >= 0 {
		return d.stepMachine(attest.Agreed{Number: d.agreedCheckpoint})
	}
	return nil
}

// recordAgreement records that a majority of the voters has computed the same checkpoints up to number. It stores the
// current time for each newly agreed checkpoint, because the metric for certificate latency starts then. Only run may
// call it.
func (d *Driver) recordAgreement(number int64) {
	now := time.Now()
	first := d.agreedCheckpoint + 1
	if first == 0 {
		// This is the first agreement since the start. Do not measure the checkpoints that were certified before.
		first = d.machine.Status().Certified
	}
	for n := max(first, number-timedCheckpointsMax+1); n <= number; n++ {
		d.agreedAt[n] = now
	}
	d.agreedCheckpoint = number
}

const timedCheckpointsMax = 64 // checkpoints that one call of recordAgreement adds to Driver.agreedAt

func (d *Driver) wallMillis() int64 { return d.cfg.Wall().UnixMilli() }

// stepMachine passes one event to the machine and performs its outputs. Only run may call it.
func (d *Driver) stepMachine(ev attest.Event) error {
	d.machineLock <- struct{}{}
	out, err := d.machine.Step(d.wallMillis(), ev)
	<-d.machineLock
	if err != nil {
		return err
	}

	for _, o := range out {
		if err := d.performOutput(o); err != nil {
			return err
		}
	}

	return nil
}

func (d *Driver) isMuted() bool { return d.cfg.Muted != nil && d.cfg.Muted() }

// performOutput carries out one output of the machine without blocking. A message that does not fit into its queue is
// dropped; the machine recovers it later. Only run may call it.
func (d *Driver) performOutput(output attest.Output) error {
	// The driver is muted if its region has lost entries. Such a region has also forgotten what it has signed, so it
	// could equivocate; see [LossDetector].
	switch output.(type) {
	case attest.Publish, attest.Propose, attest.StartExchange, attest.Respond:
		if d.isMuted() {
			return nil
		}
	}

	switch output := output.(type) {
	case attest.Publish:
		select {
		case d.publishQueue <- output:
		default:
			d.metrics.dropped.WithLabelValues("publish").Inc()
		}
	case attest.Propose:
		d.startProposal(output)
	case attest.StartExchange:
		d.startExchange(output.Region)
	case attest.Respond:
		d.respond(output)
	case attest.NewCertificate:
		d.handleNewCertificate(output)
	case attest.Alarm:
		d.metrics.alarms.WithLabelValues(string(output.Kind)).Inc()
		d.cfg.Logger.Warn("attestation alarm", "kind", output.Kind, "region", output.Region, "detail", output.Detail)
		d.cfg.OnAlarm(output)
	default:
		return fmt.Errorf("unknown output %T", output)
	}
	return nil
}

// handleNewCertificate passes a certificate to Config.OnCertificate. For a certificate of this region, it first records
// the latency of each checkpoint that is now certified, from when the voters agreed on it. Only run may call it.
func (d *Driver) handleNewCertificate(o attest.NewCertificate) {
	if o.Origin == d.cfg.Attest.Region {
		certified := d.machine.Status().Certified
		for number, since := range d.agreedAt {
			if number < certified {
				d.metrics.latency.Observe(time.Since(since).Seconds())
				delete(d.agreedAt, number)
			}
		}
	}
	d.cfg.OnCertificate(o)
}

// startProposal proposes a command to Raft in the background. It drops the command if [proposalsMax] are already
// pending, which is safe because the machine retries lost proposals.
func (d *Driver) startProposal(o attest.Propose) {
	select {
	case d.proposalSlots <- struct{}{}:
	default:
		d.metrics.dropped.WithLabelValues("propose").Inc()
		return
	}
	d.tasks.Go(func() {
		defer func() { <-d.proposalSlots }()
		if err := d.cfg.Propose(d.ctx, o.Command); err != nil && d.ctx.Err() == nil {
			d.metrics.dropped.WithLabelValues("raft").Inc()
			d.cfg.Logger.Debug("can't commit an attestation command",
				"statement", o.Statement, "origin", o.Origin, "error", err)
		}
	})
}
