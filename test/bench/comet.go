package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/cometbft/cometbft/config"
	"github.com/cometbft/cometbft/crypto/ed25519"
	"github.com/cometbft/cometbft/libs/log"
	"github.com/cometbft/cometbft/node"
	"github.com/cometbft/cometbft/p2p"
	"github.com/cometbft/cometbft/privval"
	"github.com/cometbft/cometbft/proxy"
	rpcclient "github.com/cometbft/cometbft/rpc/client/http"
	coretypes "github.com/cometbft/cometbft/rpc/core/types"
	"github.com/cometbft/cometbft/types"
)

const valueBytes = 1400 // with key and signature, about as long as an envelope

// cometCommand is this program's first argument if it runs as a validator of CometBFT.
const cometCommand = "cometbft"

// comet runs a new chain in each round. A chain without mempool gossip keeps making empty blocks, which would take CPU
// time from the other systems during their turns.
type comet struct {
	*chain    // nil between rounds
	dir       string
	fullNodes int // for each validator
}

// chain is a CometBFT chain that runs a [signedStore]. Each validator is a process.
type chain struct {
	servers
	clients      []*rpcclient.HTTP // one for each validator
	requests     []inclusion       // by number
	transactions int               // of all requests

	watcher sync.WaitGroup
	watched context.Context // ends when watch does, with the reason as its cause
	unwatch context.CancelCauseFunc
}

// inclusion tracks the transactions of one request. The watcher owns it until done is closed.
type inclusion struct {
	missing int       // transactions that are in no block yet
	at      time.Time // when the block with the last one was reported
	done    chan struct{}
}

// validatorConfig returns a validator's settings. By default, a validator waits a second after each block. Here it
// starts the next one at once, and has limits that no load reaches. Syncing keeps its defaults.
func validatorConfig(home, peerAddress, rpcAddress, peers string) *config.Config {
	c := config.DefaultConfig().SetRoot(home)
	c.Storage.DiscardABCIResponses = true
	c.TxIndex.Indexer = "null"
	c.P2P.ListenAddress = "tcp://" + peerAddress
	c.RPC.ListenAddress = "tcp://" + rpcAddress
	c.P2P.PersistentPeers = peers
	c.P2P.PexReactor = false

	// All validators are on loopback.
	c.P2P.AllowDuplicateIP = true
	c.P2P.AddrBookStrict = false
	c.P2P.SendRate = 1 << 30
	c.P2P.RecvRate = 1 << 30
	c.P2P.MaxPacketMsgPayloadSize = 64 << 10
	c.Consensus.TimeoutCommit = 0
	c.Consensus.SkipTimeoutCommit = true
	c.Consensus.CreateEmptyBlocks = false
	c.Mempool.Size = 50_000
	c.Mempool.CacheSize = 100_000
	c.Mempool.Recheck = false
	c.RPC.MaxRequestBatchSize = 1000
	return c
}

// No setting is the fastest for all loads, so each load gets the one that suits it.
const (
	tuningRate    = "rate"
	tuningLatency = "latency"
)

// tune sets mempool gossip and the two delays before a validator sends, which are 100 ms by default.
func tune(cfg *config.Config, tuning string) {
	// Gossip stays on, because it brings a transaction into the very next block.
	if tuning == tuningLatency {
		cfg.P2P.FlushThrottleTimeout = time.Millisecond
		cfg.Consensus.PeerGossipSleepDuration = time.Millisecond
		return
	}

	cfg.P2P.FlushThrottleTimeout = 10 * time.Millisecond
	cfg.Consensus.PeerGossipSleepDuration = 5 * time.Millisecond

	// Without gossip, a transaction takes about a third less CPU time. But a validator then proposes only what its own
	// clients send, so it must pass its turn on if it has nothing.
	cfg.Mempool.Broadcast = false
	cfg.Consensus.CreateEmptyBlocksInterval = time.Millisecond
}

// beValidator runs a validator until the process is killed.
func beValidator(args []string) error {
	if len(args) != 5 {
		return fmt.Errorf("arguments %q: want a home, two addresses, the peers, and a tuning", args)
	}

	cfg := validatorConfig(args[0], args[1], args[2], args[3])
	tune(cfg, args[4])

	db, err1 := config.DefaultDBProvider(&config.DBContext{ID: "app", Config: cfg})
	nodeKey, err2 := p2p.LoadNodeKey(cfg.NodeKeyFile())
	if err := errors.Join(err1, err2); err != nil {
		return err
	}

	signer := privval.LoadFilePV(cfg.PrivValidatorKeyFile(), cfg.PrivValidatorStateFile())
	app := proxy.NewConnSyncLocalClientCreator(&signedStore{db: db}) // the mempool does not wait for consensus calls
	logger := log.NewFilter(log.NewTMLogger(log.NewSyncWriter(os.Stderr)), log.AllowError())
	n, err := node.NewNode(cfg, signer, nodeKey, app, node.DefaultGenesisDocProviderFunc(cfg),
		config.DefaultDBProvider, node.DefaultMetricsProvider(cfg.Instrumentation), logger)
	if err != nil {
		return err
	}
	if err := n.Start(); err != nil {
		return err
	}

	n.Wait()
	return errors.New("the validator has stopped")
}

// startChain creates a chain in a folder and waits until all servers have its first block. The validators come
// first. Each has fullNodes servers that execute its blocks, but neither vote nor verify transactions.
func startChain(ctx context.Context, dir string, work load, fullNodes int) (_ *chain, err error) {
	started := &chain{requests: make([]inclusion, work.Requests)}
	for n := range started.requests {
		started.requests[n] = inclusion{missing: work.PerRequest, done: make(chan struct{})}
	}

	started.watched, started.unwatch = context.WithCancelCause(ctx)
	defer func() {
		if err != nil {
			started.close()
		}
	}()

	validatorsCount := work.Setup.regions()
	count := validatorsCount * (1 + fullNodes)
	addresses, err := freeAddresses(2 * count)
	if err != nil {
		return nil, err
	}

	forPeers := addresses[:count]
	forClients := addresses[count:]
	homes, ids, err := foundChain(dir, forPeers, validatorsCount)
	if err != nil {
		return nil, err
	}

	tuning := tuningRate
	if work.AwaitsFinality {
		tuning = tuningLatency
	}

	for i, home := range homes {
		// A full node connects only to its own validator, which costs the least.
		peers := ids[i%validatorsCount]
		if i < validatorsCount {
			peers = strings.Join(ids[:validatorsCount], ",")
		}

		v, err := start(ctx, home+".log", cometCommand, home, forPeers[i], forClients[i], peers, tuning)
		if err != nil {
			return nil, err
		}

		started.servers = append(started.servers, v)

		// The client's default transport would open a new connection for most requests. A validator closes a connection
		// that is idle for 10 s. The client closes it earlier, because a request that is sent just then would fail.
		transport := &http.Transport{MaxIdleConnsPerHost: clientsMax, IdleConnTimeout: 5 * time.Second}
		client, err := rpcclient.NewWithClient("http://"+forClients[i], "/websocket", &http.Client{
			Transport: transport,
		})
		if err != nil {
			return nil, fmt.Errorf("connect to CometBFT: %w", err)
		}
		started.clients = append(started.clients, client)
	}

	if err := started.settle(ctx); err != nil {
		return nil, err
	}

	err = started.watch()
	return started, err
}

// foundChain creates the servers' homes, each with its keys, and all with the same initial state.
func foundChain(dir string, addresses []string, validatorsCount int) (homes, ids []string, err error) {
	genesis := types.GenesisDoc{
		ChainID:         "bench",
		GenesisTime:     time.Now(),
		ConsensusParams: types.DefaultConsensusParams(),
	}

	for i, address := range addresses {
		home := filepath.Join(dir, fmt.Sprintf("v%d", i+1))
		homes = append(homes, home)
		for _, d := range []string{config.DefaultConfigDir, config.DefaultDataDir} {
			if err := os.MkdirAll(filepath.Join(home, d), 0o700); err != nil {
				return nil, nil, fmt.Errorf("make a validator's home: %w", err)
			}
		}

		files := validatorConfig(home, "", "", "")
		signer := privval.GenFilePV(files.PrivValidatorKeyFile(), files.PrivValidatorStateFile())
		signer.Save()
		if i < validatorsCount {
			genesis.Validators = append(genesis.Validators, types.GenesisValidator{
				Address: signer.GetAddress(),
				PubKey:  signer.Key.PubKey,
				Power:   1,
			})
		}

		id, err := p2p.LoadOrGenNodeKey(files.NodeKeyFile())
		if err != nil {
			return nil, nil, fmt.Errorf("make a validator's key: %w", err)
		}
		ids = append(ids, p2p.IDAddressString(id.ID(), address))
	}

	for _, home := range homes {
		if err := genesis.SaveAs(validatorConfig(home, "", "", "").GenesisFile()); err != nil {
			return nil, nil, fmt.Errorf("write the chain's first state: %w", err)
		}
	}

	return homes, ids, nil
}

// watch notifies the requests whose transactions are in each new block.
func (c *chain) watch() error {
	client := c.clients[0]
	if err := client.Start(); err != nil {
		return fmt.Errorf("watch CometBFT's blocks: %w", err)
	}

	blocks, err := client.Subscribe(c.watched, "bench", types.EventQueryNewBlockEvents.String(), 1000)
	if err != nil {
		return fmt.Errorf("watch CometBFT's blocks: %w", err)
	}

	c.watcher.Go(func() {
		for c.watched.Err() == nil {
			select {
			case b := <-blocks:
				if err := c.notify(b); err != nil {
					c.unwatch(err)
				}
			case <-c.watched.Done():
			}
		}
	})

	return nil
}

func (c *chain) notify(e coretypes.ResultEvent) error {
	block, ok := e.Data.(types.EventDataNewBlockEvents)
	if !ok {
		return fmt.Errorf("watch CometBFT's blocks: %T", e.Data)
	}

	now := time.Now()
	for key := range strings.FieldsSeq(block.Events[0].Attributes[0].Value) {
		number, _, _ := strings.Cut(key, "/")
		n, err := strconv.Atoi(number)
		if err != nil {
			return fmt.Errorf("read a key in CometBFT's block: %w", err)
		}

		request := &c.requests[n]
		request.missing--
		if request.missing == 0 {
			request.at = now
			close(request.done)
		}
	}

	return nil
}

func (c *chain) awaitFinal(ctx context.Context, n int) (time.Time, error) {
	select {
	case <-c.requests[n].done:
		return c.requests[n].at, nil
	case <-c.watched.Done():
		return time.Time{}, context.Cause(c.watched)
	case <-ctx.Done():
		return time.Time{}, fmt.Errorf("wait for a block: %w", ctx.Err())
	}
}

// ask starts a chain. A request signs its transactions, and ends when they are in one validator's mempool.
func (c *comet) ask(ctx context.Context, work load, _ int) (_ ask, err error) {
	if err := os.RemoveAll(c.dir); err != nil {
		return nil, fmt.Errorf("remove the previous chain: %w", err)
	}
	if c.chain, err = startChain(ctx, c.dir, work, c.fullNodes); err != nil {
		return nil, err
	}
	c.transactions = work.Requests * work.PerRequest

	value := bytes.Repeat([]byte{'v'}, valueBytes)
	signers := make([]ed25519.PrivKey, agentsCount)
	for i := range signers {
		signers[i] = ed25519.GenPrivKey()
	}

	return func(ctx context.Context, client, n int) error {
		ctx, cancel := context.WithTimeout(ctx, patience)
		defer cancel()

		txs := make([]types.Tx, work.PerRequest)
		for i := range txs {
			tx, err := signTransaction(signers[client%len(signers)], fmt.Sprintf("%d/%d", n, i), value)
			if err != nil {
				return err
			}
			txs[i] = types.Tx(tx)
		}

		return send(ctx, c.clients[client%work.Setup.regions()], txs)
	}, nil
}

// send sends transactions to a validator in one request.
func send(ctx context.Context, to *rpcclient.HTTP, txs []types.Tx) error {
	if len(txs) == 1 {
		taken, err := to.BroadcastTxSync(ctx, txs[0])
		if err == nil && taken.Code != 0 {
			err = fmt.Errorf("a transaction was refused: %s", taken.Log)
		}
		return err
	}

	batch := to.NewBatch()
	for _, tx := range txs {
		if _, err := batch.BroadcastTxSync(ctx, tx); err != nil {
			return err
		}
	}

	answers, err := batch.Send(ctx)
	if err != nil {
		return err
	}

	for _, a := range answers {
		if taken, ok := a.(*coretypes.ResultBroadcastTx); !ok || taken.Code != 0 {
			return fmt.Errorf("a transaction was refused: %+v", a)
		}
	}

	return nil
}

// settle waits until every validator has executed exactly the transactions that were acknowledged.
func (c *chain) settle(ctx context.Context) error {
	return await(ctx, "CometBFT's validators to have the same transactions", func(ctx context.Context) error {
		want := strconv.Itoa(c.transactions)
		for i, client := range c.clients {
			info, err := client.ABCIInfo(ctx)
			if err != nil {
				return err
			}
			if info.Response.LastBlockHeight == 0 || info.Response.Data != want {
				return fmt.Errorf("validator %d has %s at height %d, want %s",
					i+1, info.Response.Data, info.Response.LastBlockHeight, want)
			}
		}

		return nil
	})
}

// close stops the current chain, if there is one.
func (c *comet) close() {
	if c.chain != nil {
		c.chain.close()
		c.chain = nil
	}
}

func (c *chain) close() {
	c.unwatch(errors.New("the chain is closed"))
	c.watcher.Wait()
	if len(c.clients) > 0 && c.clients[0].IsRunning() {
		_ = c.clients[0].Stop() // no requests are pending
	}
	c.end()
}
