package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/cometbft/cometbft/config"
	"github.com/cometbft/cometbft/libs/log"
	"github.com/cometbft/cometbft/node"
	"github.com/cometbft/cometbft/p2p"
	"github.com/cometbft/cometbft/privval"
	rpcclient "github.com/cometbft/cometbft/rpc/client/http"
	coretypes "github.com/cometbft/cometbft/rpc/core/types"
	"github.com/cometbft/cometbft/types"
)

const (
	validatorsCount  = 4 // the smallest chain that tolerates a lying validator
	transactionBytes = 900
)

// cometCommand is this program's first argument if it runs as a validator of CometBFT.
const cometCommand = "cometbft"

// comet is a chain that runs CometBFT's example application, a key-value store. Each validator is a process.
type comet struct {
	servers
	clients      []*rpcclient.HTTP // one for each validator
	value        []byte
	transactions int64 // acknowledged

	waiting sync.Map        // from the key of a transaction to the chan struct{} of its request
	watched context.Context // ends when watch does, with the reason as its cause
	unwatch context.CancelCauseFunc
}

// validatorConfig returns a validator's settings. By default, a validator waits a second after each block, and up to
// 100 ms before it sends. Here it has the timers of CometBFT's own tests, and limits that no load reaches. Syncing
// keeps its defaults.
func validatorConfig(home, peerAddress, rpcAddress, peers string) *config.Config {
	c := config.DefaultConfig().SetRoot(home)
	c.ProxyApp = "persistent_kvstore"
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
	c.P2P.FlushThrottleTimeout = 10 * time.Millisecond
	c.Consensus.PeerGossipSleepDuration = 5 * time.Millisecond
	c.Consensus.TimeoutCommit = 0
	c.Consensus.SkipTimeoutCommit = true
	c.Consensus.CreateEmptyBlocks = false
	c.Mempool.Size = 50_000
	c.Mempool.CacheSize = 100_000
	c.Mempool.Recheck = false
	c.RPC.MaxRequestBatchSize = 1000
	return c
}

// beValidator runs a validator until the process is killed.
func beValidator(args []string) error {
	if len(args) != 4 {
		return fmt.Errorf("arguments %q: want a home, two addresses and the peers", args)
	}

	logger := log.NewFilter(log.NewTMLogger(log.NewSyncWriter(os.Stderr)), log.AllowError())
	n, err := node.DefaultNewNode(validatorConfig(args[0], args[1], args[2], args[3]), logger)
	if err != nil {
		return err
	}
	if err := n.Start(); err != nil {
		return err
	}

	n.Wait()
	return errors.New("the validator has stopped")
}

// startComet creates a chain in a folder and waits until all validators have its first block.
func startComet(ctx context.Context, dir string) (_ *comet, err error) {
	chain := &comet{value: bytes.Repeat([]byte{'v'}, transactionBytes)}
	chain.watched, chain.unwatch = context.WithCancelCause(ctx)
	defer func() {
		if err != nil {
			chain.close()
		}
	}()

	addresses, err := freeAddresses(2 * validatorsCount)
	if err != nil {
		return nil, err
	}

	forPeers := addresses[:validatorsCount]
	forClients := addresses[validatorsCount:]
	homes, peers, err := foundChain(dir, forPeers)
	if err != nil {
		return nil, err
	}

	for i, home := range homes {
		v, err := start(ctx, home+".log", cometCommand, home, forPeers[i], forClients[i], peers)
		if err != nil {
			return nil, err
		}

		chain.servers = append(chain.servers, v)

		// The client's default transport would open a new connection for most requests. A validator closes a connection
		// that is idle for 10 s. The client closes it earlier, because a request that is sent just then would fail.
		transport := &http.Transport{MaxIdleConnsPerHost: clientsMax, IdleConnTimeout: 5 * time.Second}
		client, err := rpcclient.NewWithClient("http://"+forClients[i], "/websocket", &http.Client{
			Transport: transport,
		})
		if err != nil {
			return nil, fmt.Errorf("connect to CometBFT: %w", err)
		}
		chain.clients = append(chain.clients, client)
	}

	if err := chain.settle(ctx); err != nil {
		return nil, err
	}

	err = chain.watch()
	return chain, err
}

// foundChain creates the validators' homes, each with its keys, and all with the same initial state.
func foundChain(dir string, addresses []string) (homes []string, peers string, err error) {
	genesis := types.GenesisDoc{
		ChainID:         "bench",
		GenesisTime:     time.Now(),
		ConsensusParams: types.DefaultConsensusParams(),
	}

	var ids []string
	for i, address := range addresses {
		home := filepath.Join(dir, fmt.Sprintf("v%d", i+1))
		homes = append(homes, home)
		for _, d := range []string{config.DefaultConfigDir, config.DefaultDataDir} {
			if err := os.MkdirAll(filepath.Join(home, d), 0o700); err != nil {
				return nil, "", fmt.Errorf("make a validator's home: %w", err)
			}
		}

		files := validatorConfig(home, "", "", "")
		signer := privval.GenFilePV(files.PrivValidatorKeyFile(), files.PrivValidatorStateFile())
		signer.Save()
		genesis.Validators = append(genesis.Validators, types.GenesisValidator{
			Address: signer.GetAddress(),
			PubKey:  signer.Key.PubKey,
			Power:   1,
		})

		id, err := p2p.LoadOrGenNodeKey(files.NodeKeyFile())
		if err != nil {
			return nil, "", fmt.Errorf("make a validator's key: %w", err)
		}
		ids = append(ids, p2p.IDAddressString(id.ID(), address))
	}

	for _, home := range homes {
		if err := genesis.SaveAs(validatorConfig(home, "", "", "").GenesisFile()); err != nil {
			return nil, "", fmt.Errorf("write the chain's first state: %w", err)
		}
	}

	return homes, strings.Join(ids, ","), nil
}

// watch reads each new block and notifies the requests whose transactions it contains.
func (c *comet) watch() error {
	client := c.clients[0]
	if err := client.Start(); err != nil {
		return fmt.Errorf("watch CometBFT's blocks: %w", err)
	}

	blocks, err := client.Subscribe(c.watched, "bench", types.EventQueryNewBlockHeader.String(), 1000)
	if err != nil {
		return fmt.Errorf("watch CometBFT's blocks: %w", err)
	}

	go func() {
		for c.watched.Err() == nil {
			select {
			case b := <-blocks:
				if err := c.notify(b); err != nil {
					c.unwatch(err)
				}
			case <-c.watched.Done():
			}
		}
	}()

	return nil
}

func (c *comet) notify(e coretypes.ResultEvent) error {
	header, ok := e.Data.(types.EventDataNewBlockHeader)
	if !ok {
		return fmt.Errorf("watch CometBFT's blocks: %T", e.Data)
	}

	b, err := c.clients[0].Block(c.watched, &header.Header.Height)
	if err != nil {
		return fmt.Errorf("read a block of CometBFT: %w", err)
	}

	for _, tx := range b.Block.Txs {
		key, _, _ := bytes.Cut(tx, []byte{'='})
		in, _ := c.waiting.LoadAndDelete(string(key))
		if in, ok := in.(chan struct{}); ok {
			in <- struct{}{}
		}
	}

	return nil
}

// ask sends transactions to one of the validators and waits until all are in a block.
func (c *comet) ask(_ context.Context, l load, round int) (ask, error) {
	c.transactions += int64(l.Requests * l.PerRequest)
	return func(ctx context.Context, client, n int) error {
		ctx, cancel := context.WithTimeout(ctx, patience)
		defer cancel()

		in := make(chan struct{}, l.PerRequest)
		txs := make([]types.Tx, l.PerRequest)
		for i := range txs {
			key := fmt.Sprintf("%d/%d/%d/%d", round, l.Clients, n, i)
			c.waiting.Store(key, in)
			txs[i] = append([]byte(key+"="), c.value...)
		}

		if err := send(ctx, c.clients[client%len(c.clients)], txs); err != nil {
			return err
		}

		for i := range txs {
			select {
			case <-in:
			case <-c.watched.Done():
				return context.Cause(c.watched)
			case <-ctx.Done():
				return fmt.Errorf("wait for blocks with %d transactions, %d came: %w", len(txs), i, ctx.Err())
			}
		}

		return nil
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
func (c *comet) settle(ctx context.Context) error {
	return await(ctx, "CometBFT's validators to have the same transactions", func(ctx context.Context) error {
		want := fmt.Sprintf(`{"size":%d}`, c.transactions)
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

func (c *comet) close() {
	c.unwatch(errors.New("the chain is closed"))
	if len(c.clients) > 0 && c.clients[0].IsRunning() {
		_ = c.clients[0].Stop() // no requests are pending
	}
	c.end()
}
