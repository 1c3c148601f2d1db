package status

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/consensus/attester"
	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/gossip/members"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sim/memnet"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestClaimedNames_PreventImpersonation(t *testing.T) {
	var heard []members.Peer
	want := map[string]string{}
	for id, name := range map[string][2]string{
		"000001": {"eu-1", "eu-1~000001"},
		"000002": {"own", "own~000002"},
		"000003": {"twin", "twin~000003"},
		"000004": {"twin", "twin~000004"},
		"000005": {"eu-1 ", "eu-1 ~000005"},
		"000006": {"\u0435u-1", "\u0435u-1~000006"},
		"000007": {"twin~000003", "twin~000003~000007"},
		"000008": {"honest", "honest"},
		"000009": {},
		"000010": {},
	} {
		heard, want[id] = append(heard, members.Peer{ID: id, Name: name[0]}), name[1]
	}

	if got := (nodeNames{"voter": {Name: "eu-1"}}).claimedNames(heard, "own"); !maps.Equal(got, want) {
		t.Errorf("the names are %q, want %q", got, want)
	}
}

// TestTimeOf_ClampsFutureCertificate: no client could read a response with the year 10,000, so one region would break
// the pages of all.
func TestTimeOf_ClampsFutureCertificate(t *testing.T) {
	fed, now := fsmtest.New(1, 1), time.UnixMilli(5000)
	for at, want := range map[int64]int64{7: 7, time.Date(10_000, 1, 1, 0, 0, 0, 0, time.UTC).UnixMilli(): 5000} {
		note, err := checkpoint.Sign(&checkpoint.Checkpoint{OriginLine: fed.Document.OriginLine("a"), Size: 7, TimeMillis: at, Document: 1, DocumentDigest: fed.Document.Digest()}, fed.LogKeys["a"])
		if got := certificateTime(note, now); err != nil || int64(got) != want {
			t.Errorf("the log time %d is shown as %d (%v), want %d", at, got, err, want)
		}
	}
}

func TestMarkSilent(t *testing.T) {
	now := time.Now()
	for _, c := range []struct {
		role           string
		started, heard time.Duration
		connected      int
		want           bool
	}{
		{wire.RoleVoter, time.Hour, 31 * time.Second, 0, true},
		{wire.RoleVoter, time.Hour, time.Hour, 1, false},
		{wire.RoleReadReplica, time.Second, time.Hour, 0, false},
		{wire.RoleReadReplica, time.Hour, 31 * time.Second, 0, false}, // between two digests
		{wire.RoleReadReplica, time.Hour, 91 * time.Second, 0, true},
	} {
		s := &wire.Status{
			Role:    c.role,
			Started: formatTime(now.Add(-c.started)),
			Regions: []wire.RegionStatus{{LastSeen: formatTime(now.Add(-c.heard)), Connected: c.connected}},
		}
		markSilent(s, now)
		if s.Regions[0].Silent != c.want {
			t.Errorf("%+v: silent is %t", c, !c.want)
		}
	}
}

func TestAlarms(t *testing.T) {
	var a Alarms
	for i := range alarmsMax + 3 {
		a.Raise(attest.Alarm{Kind: attest.AlarmForked, Region: fmt.Sprint("r", i), Detail: "first"})
	}

	a.Raise(attest.Alarm{Kind: attest.AlarmForked, Region: "r9", Detail: "second"})
	a.Raise(attest.Alarm{Kind: attest.AlarmRefused, Region: "r9"}) // read from the status, while it holds
	a.Raise(attest.Alarm{Kind: attest.AlarmCertificate, Region: "r9", Detail: "two"})
	list := a.all(&attest.MachineStatus{Regions: []attest.RegionStatus{
		{Region: "b", Refuses: "diverged: entry 3"},
		{Region: "c", Refused: "time", Diverged: "time: goes back"},
		{Region: "d", Evidence: true},
		{Region: "e"},
	}})
	if len(list) != alarmsMax+4 {
		t.Fatalf("%d alarms", len(list))
	}

	for _, want := range []wire.AlarmEvent{
		{Kind: wire.AlarmForked, Region: "r9", Detail: "second"},
		{Kind: wire.AlarmCertificate, Region: "r9", Detail: "two"},
		{Kind: wire.AlarmRefused, Region: "b", Detail: "diverged: entry 3"},
		{Kind: wire.AlarmRefuses, Region: "c", Detail: "time"},
		{Kind: wire.AlarmDiverged, Region: "c", Detail: "time: goes back"},
		{Kind: wire.AlarmEvidence, Region: "d", Detail: evidenceText},
	} {
		if !slices.Contains(list, want) {
			t.Errorf("no %+v", want)
		}
	}

	if slices.ContainsFunc(list, func(e wire.AlarmEvent) bool {
		return e.Region == "r0" || e.Region == "e" || e.Detail == "first" && e.Region == "r9"
	}) {
		t.Error("an alarm that is past is kept, or one that is none")
	}
}

func TestRegions_OmitForgedCertificateOfMirror(t *testing.T) {
	for _, isGenuine := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			r := testregion.New(t, fsmtest.New(4, 1), "b")
			unsigned := r.Seal()
			note := r.Certify(unsigned)
			if !isGenuine {
				note = fsmtest.ForgeNote(note)
			}
			if result := r.Apply(fsm.EncodeCertify(unsigned.Number, note)); !result.Attested.Accepted() {
				t.Fatalf("the ledger has not stored the certificate: %+v", result.Attested)
			}

			network := memnet.New(memnet.Config{Latency: func(_, _ peer.ID) time.Duration { return 0 }})
			host := check.Must(network.NewHost(p2p.HostKey(r.Fed.Nodes["a"][0])))
			defer host.Close()

			mirrors := follow.NewMirrors(follow.MirrorsConfig{
				Host:    host,
				Regions: []string{"b"},
				Standby: true,
				Own:     testregion.New(t, r.Fed, "a").Machine,
				Open: func(region string) (follow.MirrorReplica, error) {
					return follow.OpenMirror(r.Store, fsm.Config{Region: region, Own: r.Document()})
				},
				Peers:       func(string) []peer.ID { return nil },
				Pause:       func(string) string { return "" },
				OnOpened:    func(string) {},
				LocalVoters: func() []peer.ID { return nil },
				Certified:   func(string) int64 { return unsigned.Size },
				Logger:      slog.New(slog.DiscardHandler),
			})
			defer mirrors.Close()
			<-time.After(2 * time.Second) // until it has opened the standby

			reporter := &Reporter{
				Mirrors:      func() *follow.Mirrors { return mirrors },
				Roster:       &voters.Roster{Document: r.Document},
				Certificates: attester.NewCertificateCache(),
			}
			if got := reporter.Regions()[0]; !got.Following || (got.Certificate != "") != isGenuine {
				t.Errorf("genuine: %t: the open mirror has the status %+v", isGenuine, got)
			}
		})
	}
}
