package sim

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

// TestSimulatedNode_HasProtocolsAndMetricsOfRealNode compares a simulated federation with one in [node.OSEnv], the
// environment of cmd/bizra. Voters must serve the same protocols, and so must read replicas. Together, they must have
// the same metrics.
func TestSimulatedNode_HasProtocolsAndMetricsOfRealNode(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	partsOnMachine := startOnMachine(t)
	simulated := map[string][]string{}
	dir := t.TempDir()
	if err := Run(func() error {
		w, err := startTestbed(context.Background(), world.Config{Dir: dir, Regions: 2, Voters: 1, ReadReplicas: 1})
		if err != nil {
			return err
		}
		<-time.After(10 * time.Second) // virtual time, in which the nodes start all their parts
		for _, n := range w.Nodes("a") {
			simulated[map[bool]string{true: "voter", false: "read-replica"}[n.Votes]] = ownProtocols(n.Host.Protocols())
		}
		simulated["metrics"] = describeMetrics(w.Metrics)
		return w.Close()
	}); err != nil {
		t.Fatal(err)
	}

	// Nodes start some parts after they are ready, such as the mirrors of other regions.
	var machine map[string][]string
	defer func() {
		for of := range simulated {
			if !slices.Equal(machine[of], simulated[of]) {
				t.Errorf("%s: on a machine, not simulated: %v\nsimulated only: %v",
					of, without(machine[of], simulated[of]), without(simulated[of], machine[of]))
			}
		}
	}()

	check.Eventually(t, check.Patience, "nodes on a machine have the same parts as simulated ones", func() bool {
		machine = partsOnMachine()
		return maps.EqualFunc(machine, simulated, slices.Equal)
	})
	for of, least := range map[string]int{"voter": 8, "read-replica": 4, "metrics": 60} {
		if len(machine[of]) < least {
			t.Errorf("%s: only %d parts were found: %v", of, len(machine[of]), machine[of])
		}
	}

	if slices.Equal(machine["voter"], machine["read-replica"]) {
		t.Error("voters and read replicas are alike: the comparison sees nothing")
	}
}

func without(all, those []string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(s string) bool { return slices.Contains(those, s) })
}

// ownProtocols returns the protocols of this project that a node serves.
func ownProtocols(all []protocol.ID) (names []string) {
	for _, p := range all {
		if strings.HasPrefix(string(p), "/bizra/") {
			names = append(names, string(p))
		}
	}
	slices.Sort(names)
	return names
}

func describeMetrics(collectors ...prometheus.Collector) (metrics []string) {
	ch := make(chan *prometheus.Desc)
	go func() {
		for _, c := range collectors {
			c.Describe(ch)
		}
		close(ch)
	}()

	for d := range ch {
		metrics = append(metrics, d.String())
	}

	slices.Sort(metrics)
	return slices.Compact(metrics)
}

// hostRecordingEnv is the operating system's environment. It remembers the host.
type hostRecordingEnv struct {
	node.Env
	host host.Host
}

// NewHost implements [node.Env].
func (l *hostRecordingEnv) NewHost(cfg p2p.Config) (h host.Host, err error) {
	l.host, err = l.Env.NewHost(cfg)
	return l.host, err
}

// startOnMachine starts two voters and a read replica, and returns a function that lists their parts.
func startOnMachine(t *testing.T) func() map[string][]string {
	t.Helper()
	fed := fsmtest.New(2, 1)
	var join []string
	var metrics []prometheus.Collector
	start := func(region, name, role string, keys map[string]*pci.PrivateKey, more map[string][]byte) *hostRecordingEnv {
		dir, env := t.TempDir(), &hostRecordingEnv{Env: node.OSEnv()}
		who, err := json.Marshal(datadir.Identity{Version: datadir.FormatVersion, Name: name, Region: region, Role: role})
		if err != nil {
			t.Fatal(err)
		}

		more[datadir.FileNode], more[datadir.FileDocument] = who, fed.Document.Canonical()
		for file, key := range keys {
			err = errors.Join(err, key.Save(filepath.Join(dir, file)))
		}

		for file, text := range more {
			err = errors.Join(err, os.WriteFile(filepath.Join(dir, file), text, 0o600))
		}

		n, started := node.Start(t.Context(), node.Config{
			DataDir: dir,
			Listen:  []string{"/ip4/127.0.0.1/tcp/0"},
			Join:    join,
			HTTP:    node.HTTPDisabled, // a simulated node has an API only if its scenario needs one
			Env:     env,
			Version: "test",
		})
		if err := errors.Join(err, started); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = n.Close() })
		join, metrics = append(join, n.Addresses()[0]), append(metrics, n.Metrics())
		return env
	}

	var ofVoter *hostRecordingEnv
	for _, region := range []string{"a", "b"} {
		keys := map[string]*pci.PrivateKey{
			datadir.FileNodeKey:   fed.Nodes[region][0],
			datadir.FileLogKey:    fed.LogKeys[region],
			datadir.FileCosignKey: fed.Cosign[region],
		}
		g := start(region, region+"-1", datadir.RoleVoter, keys, map[string][]byte{datadir.FileBootstrap: nil})
		if region == "a" {
			ofVoter = g
		}
	}

	key := fsmtest.Key("read-replica")
	ofReplica := start("a", "m", datadir.RoleReadReplica, map[string]*pci.PrivateKey{datadir.FileNodeKey: key}, map[string][]byte{})
	return func() map[string][]string {
		return map[string][]string{
			"voter":        ownProtocols(ofVoter.host.Mux().Protocols()),
			"read-replica": ownProtocols(ofReplica.host.Mux().Protocols()),
			"metrics":      describeMetrics(metrics...),
		}
	}
}
