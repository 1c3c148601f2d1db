package node

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"

	"github.com/bizra/bizra/activity/otlp"
	"github.com/bizra/bizra/api"
	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/consensus/witness"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/filelimit"
)

// Config configures a node. Everything else is in its home.
type Config struct {
	Home     string
	Listen   []string // multiaddrs; without any, the node only dials out
	Announce []string // addresses that other nodes get instead of the listen addresses
	PortMap  bool
	HTTP     string      // host:port, or unix:///path for a socket that only this user can open; "" disables the HTTP API
	TLS      *tls.Config // for the HTTP API; nil for plain HTTP
	Join     []string    // multiaddrs with /p2p/ID of nodes of the federation
	Pin      *[32]byte   // required digest of the federation document
	Version  string      // program version

	// Activity is the file of the index of agents' calls, which the HTTP API searches. "" disables it.
	Activity string
	// Logs is the receiver of the calls in that index. Without a URL there is none.
	Logs otlp.Receiver
	// Traces is the receiver of traces of proofs. Without a URL there is none.
	Traces otlp.Receiver

	// Witnesses cosign each new certificate. The HTTP API serves their signatures with it.
	Witnesses []witness.Config

	// Raft sets Raft's times and limits; the zero value means the defaults of consensus/region. Only durations,
	// counts, OpenLog and FreeSpace are used.
	Raft region.Config
	API  api.Config // without Registry, Log and Origin, which the node sets

	// Rules are the state versions that the node knows; nil means those of the program. Only tests set it.
	Rules []fsm.Rules

	// Env is the node's disk, network and clock; nil means [OSEnv].
	Env   Env
	Memo  Memo
	Hooks Hooks

	Log *slog.Logger
}

func (c Config) withDefaults() Config {
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	c.Env = cmp.Or(c.Env, OSEnv())
	if c.Memo.OpenEntries == nil {
		c.Memo.OpenEntries = follow.ParseEntries
	}
	if c.Memo.OpenStatement == nil {
		c.Memo.OpenStatement = attest.Open
	}
	c.Hooks = c.Hooks.withDefaults()
	return c
}

func (c Config) validate() error {
	if c.Home == "" {
		return errors.New("node: Home is missing")
	}
	if files := filelimit.Limit(); files < filelimit.Min {
		return fmt.Errorf("this process may have only %d files open and a node needs %d: raise the limit with `ulimit -n 4096`, or LimitNOFILE=4096 in its systemd unit", files, filelimit.Min)
	}
	return nil
}

const httpConnectionsMax = 1024
