//go:build drills && linux

package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/test/kit/netlab"
	"github.com/bizra/bizra/test/kit/workload"
)

// The drills run regions on machines with separate networks; see [netlab.NewInCurrentNamespace]. `make check-drills` runs them.

const dockerNetworks = 6 // more than the addresses that a node sends to others

// placeOnHosts puts each voter of a new region on its own host, and returns the hosts. Each host has Docker networks.
func placeOnHosts(t *testing.T, r *Region) (hosts []*netlab.Host) {
	t.Helper()
	lab := netlab.NewInCurrentNamespace(t)
	lab.Bridge("office", lan(1)+"/24")
	for i, v := range r.Voters {
		h := lab.NewUnpluggedHost(v.Name)
		h.Connect("office", "eth0", lan(11+i)+"/24")
		addDocker(h)
		v.On(h)
		hosts = append(hosts, h)
	}

	return hosts
}

// addDocker creates the bridges that Docker creates: docker0 with 172.17.0.1, and one for each further network. They
// have the same addresses on every machine.
func addDocker(h *netlab.Host) {
	for i := range dockerNetworks {
		name := fmt.Sprintf("br-%d", i)
		if i == 0 {
			name = "docker0"
		}
		h.Run("ip link add name %s up type bridge; ip address add 172.%d.0.1/16 dev %s", name, 17+i, name)
	}
}

func lan(i int) string { return fmt.Sprintf("192.168.77.%d", i) }

// startVoters starts the first voter, and the others with the address that it prints.
func startVoters(t *testing.T, r *Region) {
	t.Helper()
	r.Voters[0].Start()
	for _, v := range r.Voters[1:] {
		v.StartUnready("--join", r.Voters[0].Ready.Address)
	}

	for _, v := range r.Voters[1:] {
		v.AwaitListening()
	}

	for _, v := range r.Voters {
		v.AwaitReady()
	}
}

func stopAll(r *Region) {
	for _, v := range r.Voters {
		v.Stop()
	}
}

func newRegion(t *testing.T) *Region {
	t.Helper()
	return New(t, Options{})
}

// TestDrill_DockerHosts bootstraps a region on machines whose Docker networks have the same addresses everywhere and
// sort before the LAN's. Then every node starts with the same --join, even the node that it names. A waiting node must
// say which nodes it waits for.
func TestDrill_DockerHosts(t *testing.T) {
	r := newRegion(t)
	for _, h := range placeOnHosts(t, r) {
		h.Route(lan(1))
	}

	startVoters(t, r)
	for i, v := range r.Voters {
		if want := "/ip4/" + lan(11+i) + "/tcp/4420/p2p/"; !strings.HasPrefix(v.Ready.Address, want) {
			t.Errorf("%s prints %s, which others cannot dial: want %s…", v.Name, v.Ready.Address, want)
		}
	}

	stopAll(r)
	join := r.Voters[0].Ready.Address
	for _, v := range r.Voters[:1] {
		v.Start("--join", join)
	}

	Await(t, "wait until the log says whom it waits for", func(context.Context) error {
		text := r.Voters[0].Log()
		if !strings.Contains(text, "waiting for "+r.Voters[1].Name+" (") || !strings.Contains(text, lan(12)) {
			return errors.New("it does not yet")
		}
		return nil
	})

	for _, v := range r.Voters[1:] {
		v.Start("--join", join)
	}

	for _, v := range r.Voters {
		v.AwaitReady()
	}
	expectHealthy(r)
}

// TestDrill_IPv6Only bootstraps a region on machines without IPv4.
func TestDrill_IPv6Only(t *testing.T) {
	r := newRegion(t)
	lab := netlab.NewInCurrentNamespace(t)
	lab.Bridge("six", "fd00:77::1/64")
	for i, v := range r.Voters {
		ip := fmt.Sprintf("fd00:77::%d", 11+i)
		h := lab.NewUnpluggedHost(v.Name)
		h.Connect("six", "eth0", ip+"/64")
		v.On(h)
	}

	startVoters(t, r)
	if !strings.HasPrefix(r.Voters[0].Ready.Address, "/ip6/fd00:77::") {
		t.Errorf("it prints %s", r.Voters[0].Ready.Address)
	}
	expectHealthy(r)
}

// TestDrill_TwoLANs bootstraps a region on two LANs. The first two voters are on both LANs, and the third only on one.
// The second voter finds the first on one LAN, and must learn the third one's address on the other.
func TestDrill_TwoLANs(t *testing.T) {
	r := newRegion(t)
	lab := netlab.NewInCurrentNamespace(t)
	lab.Bridge("front", "10.1.0.1/24")
	lab.Bridge("back", "192.168.77.1/24")
	for i, v := range r.Voters {
		h := lab.NewUnpluggedHost(v.Name)
		if i < 2 {
			h.Connect("front", "eth0", fmt.Sprintf("10.1.0.%d/24", 11+i))
			h.Route("10.1.0.1")
		}
		h.Connect("back", "eth1", lan(11+i)+"/24")
		addDocker(h)
		v.On(h)
	}

	a := r.Voters[0]
	b := r.Voters[1]
	c := r.Voters[2]
	a.Start()
	if !strings.HasPrefix(a.Ready.Address, "/ip4/10.1.0.11/") {
		t.Errorf("it prints %s, not the address of the default route", a.Ready.Address)
	}

	_, id, _ := strings.Cut(a.Ready.Address, "/p2p/")
	b.Start("--join", a.Ready.Address)
	c.Start("--join", "/ip4/"+lan(11)+"/tcp/4420/p2p/"+id)
	for _, v := range r.Voters {
		v.AwaitReady()
	}
	expectHealthy(r)
}

// TestDrill_AllAddressesChange changes the address of every machine while the region is down, as a new router would.
func TestDrill_AllAddressesChange(t *testing.T) {
	r := newRegion(t)
	hosts := placeOnHosts(t, r)
	startVoters(t, r)
	stopAll(r)
	for i, h := range hosts {
		h.SetAddress("eth0", lan(111+i)+"/24")
		r.Voters[i].On(h)
	}

	_, id, _ := strings.Cut(r.Voters[0].Ready.Address, "/p2p/")
	for _, v := range r.Voters {
		v.Start("--join", "/ip4/"+lan(111)+"/tcp/4420/p2p/"+id)
	}

	for _, v := range r.Voters {
		v.AwaitReady()
	}
	expectHealthy(r)
}

// recoveryMax is the longest time in which a region may accept no proofs after its leader was killed.
const recoveryMax = 2500 * time.Millisecond

// TestDrill_LeaderKilled kills the leader with SIGKILL several times, and measures how long no proof is acknowledged.
func TestDrill_LeaderKilled(t *testing.T) {
	r := newRegion(t)
	placeOnHosts(t, r)
	startVoters(t, r)
	var record workload.Record
	agent := r.Agent("builder", &record, r.Voters...)
	var took []time.Duration
	for round := range 5 {
		leader := r.Leader()
		survivors := &workload.Agent{
			Client: Client(t, urls(r.Others(leader))),
			Signer: agent.Signer,
			Known:  agent.Known,
			Record: &record,
		}

		w, err := survivors.Open(t.Context(), fmt.Sprintf("round-%d", round))
		if err != nil {
			t.Fatal(err)
		}

		leader.Kill()
		began := time.Now()
		if _, err := w.Step(t.Context()); err != nil {
			t.Fatal(err)
		}

		took = append(took, time.Since(began).Round(time.Millisecond))
		leader.Start()
		leader.AwaitReady()
	}

	t.Logf("no proof was acknowledged for %v after a leader was killed", took)
	if slices.Max(took) > recoveryMax {
		t.Errorf("at most %v are allowed. On a busy machine, try again", recoveryMax)
	}
	checkVoters(t, r.Voters, record.Acked())
	expectHealthy(r)
}

func urls(nodes []*Node) (urls []string) {
	for _, n := range nodes {
		urls = append(urls, n.Ready.HTTP)
	}
	return urls
}

// bindMountFile replaces a file for this process and its children.
func bindMountFile(t *testing.T, over, text string) (path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), filepath.Base(over))
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("mount", "--bind", path, over).CombinedOutput(); err != nil {
		t.Fatalf("mount over %s: %v\n%s", over, err, out)
	}
	t.Cleanup(func() {
		if out, err := exec.Command("umount", over).CombinedOutput(); err != nil {
			t.Errorf("umount %s: %v\n%s", over, err, out)
		}
	})

	return path
}

// TestDrill_RestartWithoutDNS restarts a region whose addresses are names, while DNS does not work.
func TestDrill_RestartWithoutDNS(t *testing.T) {
	hosts := "127.0.0.1 localhost\n"
	var flags []string
	for i := range 3 {
		hosts += fmt.Sprintf("%s a%d.example\n", lan(11+i), i+1)
		flags = append(flags, "--address", fmt.Sprintf("a-%d=/dns4/a%d.example/tcp/4420", i+1, i+1))
	}

	names := bindMountFile(t, "/etc/hosts", hosts)
	bindMountFile(t, "/etc/resolv.conf", "nameserver "+lan(99)+"\n") // an address without a DNS server
	r := New(t, Options{Federation: flags})
	placeOnHosts(t, r)
	restart := func() time.Duration {
		began := time.Now()
		for _, v := range r.Voters {
			v.StartUnready()
		}
		for _, v := range r.Voters {
			v.AwaitListening()
			v.AwaitReady()
		}
		return time.Since(began)
	}

	restart()
	stopAll(r)
	if err := os.WriteFile(names, []byte("127.0.0.1 localhost\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if took := restart(); took > 15*time.Second {
		t.Errorf("without DNS the restart took %v, although the address books have the IP addresses", took)
	} else {
		t.Logf("the restart took %v", took)
	}
	expectHealthy(r)
}

// TestDrill_ByzantineRegion convicts and readmits a region, with twelve voters on three machines.
func TestDrill_ByzantineRegion(t *testing.T) {
	regions := newFederation(t, Options{Name: "test"}, "a", "b", "c", "d")
	hosts := placeOnHosts(t, newRegion(t))
	for i, v := range slices.Concat(regions[0].Voters, regions[1].Voters, regions[2].Voters, regions[3].Voters) {
		ip := lan(11 + i%len(hosts))
		v.binary = hosts[i%len(hosts)].Program(builtPrograms(t).bizra)
		v.listen, v.http = fmt.Sprintf("/ip4/%s/tcp/%d", ip, 4420+i), fmt.Sprintf("%s:%d", ip, 8420+i)
	}
	convictAndReadmit(t, regions)
}
