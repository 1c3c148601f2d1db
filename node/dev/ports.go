package dev

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"strconv"
	"strings"
	"syscall"

	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/node"
)

// A new federation takes the first free ports from these on. They are the defaults of `bizra node`.
const (
	httpPortFirst = 8420
	p2pPortFirst  = 4420
	portsTriedMax = 1000
)

const loopback = "127.0.0.1"

// addresses says where a node listens.
type addresses struct {
	Listen string `json:"listen"` // multiaddr without /p2p
	HTTP   string `json:"http"`   // HOST:PORT
}

// portPlan chooses the addresses of the nodes, and keeps them in a file.
type portPlan struct {
	path string
	kept map[string]addresses // by the node's name

	httpHost string // "" if the user chose no HTTP address
	httpPort int    // for the next node
}

func readPorts(path, http string) (*portPlan, error) {
	p := &portPlan{path: path, kept: map[string]addresses{}}
	if http != "" {
		host, port, err := net.SplitHostPort(http)
		if err == nil {
			p.httpPort, err = strconv.Atoi(port)
		}
		if err != nil {
			return nil, fmt.Errorf("invalid HTTP address %q: %w", http, err)
		}

		p.httpHost = host
		if host == "" {
			p.httpHost = "0.0.0.0"
		}
	}

	text, err := os.ReadFile(path) //nolint:gosec // in the directory that the user named
	if err == nil {
		err = json.Unmarshal(text, &p.kept)
	}
	unreadable := err != nil && !errors.Is(err, fs.ErrNotExist)
	if unreadable || p.kept == nil {
		return nil, errors.Join(fmt.Errorf("failed to read %s: delete it so that the nodes choose new ports", path),
			err)
	}
	return p, nil
}

// start starts a node at its addresses.
func (p *portPlan) start(ctx context.Context, name string, cfg node.Config) (*node.Node, error) {
	at, known := p.kept[name]
	anyPort := p.httpHost != "" && p.httpPort == 0
	switch {
	case known:
	case anyPort:
		at.Listen = "/ip4/" + loopback + "/tcp/0"
	default:
		at = addresses{
			fmt.Sprintf("/ip4/%s/tcp/%d", loopback, freePort(p2pPortFirst)),
			net.JoinHostPort(loopback, strconv.Itoa(freePort(httpPortFirst))),
		}
	}

	if p.httpHost != "" {
		at.HTTP = net.JoinHostPort(p.httpHost, strconv.Itoa(p.httpPort))
		if !anyPort {
			p.httpPort++
		}
	}

	cfg.Listen = []string{at.Listen}
	cfg.HTTP = at.HTTP

	// A read replica reads every entry, so strangers may join only a federation of this machine.
	if !cfg.OnLoopback() {
		cfg.OpenAdmission = nil
	}

	n, err := node.Start(ctx, cfg)
	if known && errors.Is(err, syscall.EADDRINUSE) {
		return nil, fmt.Errorf("node %s requires %s and %s, but one of them is already in use: "+
			"stop the process that is using it, or delete %s to choose new ports (%w)",
			name, at.Listen, at.HTTP, p.path, err)
	}
	if err != nil {
		return nil, err
	}

	// The system may have chosen the ports, so those that the node really has are kept.
	at.Listen, _, _ = strings.Cut(n.Addresses()[0], "/p2p/")

	// A later start without an HTTP address must not open a port to other machines.
	_, port, _ := net.SplitHostPort(strings.TrimPrefix(n.HTTPAddress(), "http://"))
	p.kept[name] = addresses{at.Listen, net.JoinHostPort(loopback, port)}
	return n, nil
}

func (p *portPlan) save() error {
	text, err := json.MarshalIndent(p.kept, "", "  ")
	if err != nil {
		return err
	}
	return durable.Replace(p.path, append(text, '\n'))
}

// freePort returns the first free TCP port of loopback from first on, or 0, which lets the system choose.
func freePort(first int) int {
	for port := first; port < first+portsTriedMax; port++ {
		if l, err := net.Listen("tcp", net.JoinHostPort(loopback, strconv.Itoa(port))); err == nil && l.Close() == nil {
			return port
		}
	}
	return 0
}
