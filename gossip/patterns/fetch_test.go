package patterns

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/gossip"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/pattern"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testnet"
)

func TestFetch_FullStoreByRole(t *testing.T) {
	full, _ := newTestStore(t, nil)
	agents := newSigners()
	for i := range Max {
		if _, err := full.Add(agents.signPattern(fmt.Sprint("agent-", i/PerAgentMax), fmt.Sprint(i), 0.5, 1, 1000)); err != nil {
			t.Fatal(err)
		}
	}

	synctest.Test(t, func(t *testing.T) {
		net := testnet.New(2, 1, 1)
		defer net.Close()
		voter, replica := net.Nodes["a"][0], net.Nodes["a"][1]
		stranger := &testnet.Node{Host: net.NewHost("a", fsmtest.Key("stranger")), Access: replica.Access}
		defer stranger.Host.Close()
		server := full.Serve(voter.Host, voter.Access)
		defer server.Close()

		for name, c := range map[string]struct {
			caller *testnet.Node
			region []peer.ID
			want   int
		}{
			"a read replica":                   {replica, []peer.ID{voter.Host.ID()}, Max},
			"a voter of another region":        {net.Nodes["b"][0], nil, Max},
			"a read replica of another region": {net.Nodes["b"][1], nil, 0},
			"a stranger":                       {stranger, []peer.ID{voter.Host.ID()}, 0},
		} {
			net.Connect(c.caller, voter)
			own, _ := newTestStore(t, nil)
			fetcher := &Fetcher{Store: own, Host: c.caller.Host, Access: c.caller.Access}
			err := fetcher.Fetch(t.Context(), c.region)
			if (err == nil) != (c.want > 0) || own.Len() != c.want {
				t.Errorf("%s got %d patterns and %v, want %d", name, own.Len(), err, c.want)
			}
		}
	})

	res, err := full.handleRequest(t.Context(), "", &request{Fingerprint: fingerprint(full.digests())})
	if err != nil || len(res.Digests) > 0 {
		t.Errorf("a caller with an equal store got %v and %v, want nothing", res, err)
	}
	if _, err := full.handleRequest(t.Context(), "", &request{Wanted: full.digests()[:wantedMax+1]}); err == nil {
		t.Errorf("a request for %d patterns was answered", wantedMax+1)
	}
}

func TestServe_LimitsBytesOfEachPeer(t *testing.T) {
	large, _ := newTestStore(t, nil)
	agent := fsmtest.New(1, 1).Agent("agent", 1000)
	for i := range wantedMax {
		statement := strings.Repeat("\x01", pattern.StatementBytesMax) // JSON needs six bytes for each
		p := pattern.Pattern{Region: "a", Name: fmt.Sprint(i), Statement: statement, Observations: 1}
		check.Must(large.Add(agent.Sign(action.PatternElevate, p.Data(), "")))
	}

	synctest.Test(t, func(t *testing.T) {
		net := testnet.New(1, 1, 2)
		defer net.Close()
		voter := net.Nodes["a"][0]
		defer large.Serve(voter.Host, voter.Access).Close()

		fetchAll := func(by *testnet.Node) error {
			net.Connect(by, voter)
			_, err := (&Fetcher{Host: by.Host}).sendRequest(t.Context(), voter.Host.ID(), &request{Wanted: large.digests()})
			return err
		}

		// One request per second is within the limit on their number.
		var err error
		for requests := 0; err == nil && requests < Max; requests++ {
			<-time.After(time.Second)
			err = fetchAll(net.Nodes["a"][1])
		}
		check.ErrorIs(t, err, p2p.ErrBusy)
		check.NoError(t, fetchAll(net.Nodes["a"][2]))
	})
}

func TestFetch_ValidatesPatterns(t *testing.T) {
	valid := newSigners().signPattern("agent", "name", 0.5, 1, 1000).Canonical()
	forged := bytes.Replace(valid, []byte("it is so"), []byte("it is no"), 1)
	for name, c := range map[string]struct {
		offered int
		sent    [][]byte
		agent   gossip.Result
		kept    int
		err     error
	}{
		"valid":              {1, [][]byte{valid}, gossip.Accept, 1, nil},
		"forged":             {1, [][]byte{forged}, gossip.Accept, 0, errResponse},
		"unregistered agent": {1, [][]byte{valid}, gossip.Ignore, 0, nil},
		"too long": {
			1, [][]byte{make([]byte, gossip.PatternBytesMax+1)}, gossip.Accept, 0, gossip.ErrTooLong,
		},
		"more than wanted": {1, slices.Repeat([][]byte{valid}, 2), gossip.Accept, 0, errResponse},
		"too many offers":  {Max + 1, [][]byte{valid}, gossip.Accept, 0, errResponse},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				net := testnet.New(1, 1, 1)
				defer net.Close()
				liar, replica := net.Nodes["a"][0], net.Nodes["a"][1]
				net.Connect(replica, liar)
				lie := func(_ context.Context, _ peer.ID, req *request) (*response, error) {
					if len(req.Wanted) == 0 {
						return &response{Digests: make([][32]byte, c.offered)}, nil
					}
					return &response{Envelopes: c.sent}, nil
				}
				defer p2p.Serve(liar.Host, liar.Access, p2p.ProtocolPatterns, p2p.Limits{}, lie).Close()

				own, _ := newTestStore(t, func(cfg *Config) {
					cfg.Validate = func(context.Context, *pci.Envelope, *pattern.Pattern) gossip.Validation {
						return gossip.Validation{Result: c.agent}
					}
				})
				fetcher := &Fetcher{Store: own, Host: replica.Host, Access: replica.Access}
				err := fetcher.Fetch(t.Context(), []peer.ID{liar.Host.ID()})
				if !errors.Is(err, c.err) || own.Len() != c.kept {
					t.Errorf("got %d patterns and %v, want %d and %v", own.Len(), err, c.kept, c.err)
				}
			})
		})
	}
}

// TestFetch_LimitsDownloadsOfIgnoredPattern counts the downloads of a pattern that the fetcher never keeps.
func TestFetch_LimitsDownloadsOfIgnoredPattern(t *testing.T) {
	for name, c := range map[string]struct{ source, want int }{
		"a voter":        {0, attemptsMax + 1},
		"a read replica": {1, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			net := testnet.New(1, 1, 2)
			defer net.Close()
			source := net.Nodes["a"][c.source]
			replica := net.Nodes["a"][2]
			net.Connect(replica, source)

			theirs, _ := newTestStore(t, nil)
			if _, err := theirs.Add(newSigners().signPattern("agent", "name", 0.5, 1, 1000)); err != nil {
				t.Fatal(err)
			}
			defer theirs.Serve(source.Host, source.Access).Close()

			downloads := 0
			own, _ := newTestStore(t, func(cfg *Config) {
				cfg.Validate = func(context.Context, *pci.Envelope, *pattern.Pattern) gossip.Validation {
					downloads++
					return gossip.Validation{Result: gossip.Ignore}
				}
			})

			fetcher := &Fetcher{Store: own, Host: replica.Host, Access: replica.Access}
			for range resetAttemptsEvery + 1 {
				if err := fetcher.Fetch(t.Context(), []peer.ID{source.Host.ID()}); err != nil {
					t.Fatalf("fetch from %s: %v", name, err)
				}
			}
			if downloads != c.want {
				t.Errorf("%d fetches from %s made %d downloads, want %d", resetAttemptsEvery+1, name, downloads, c.want)
			}
		})
	}
}

func FuzzFetch(f *testing.F) {
	env := newSigners().signPattern("agent", "name", 0.5, 1, 1000)
	for _, message := range []any{
		&request{Wanted: [][32]byte{env.Digest()}}, &response{Envelopes: [][]byte{env.Canonical()}},
	} {
		encoded, err := p2p.Marshal(message)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(encoded)
	}

	f.Fuzz(func(t *testing.T, encoded []byte) {
		own, _ := newTestStore(t, nil)
		if _, err := own.Add(env); err != nil {
			t.Fatal(err)
		}

		var req request
		if p2p.Unmarshal(encoded, &req) == nil {
			res, err := own.handleRequest(t.Context(), "", &req)
			if err == nil && len(res.Envelopes) > wantedMax {
				t.Fatalf("the answer has %d patterns", len(res.Envelopes))
			}
		}

		var res response
		if p2p.Unmarshal(encoded, &res) == nil {
			for _, payload := range res.Envelopes {
				_ = own.applyFetched(t.Context(), payload)
			}
		}
		if own.Len() != 1 {
			t.Fatal("a pattern that nobody signed was stored")
		}
	})
}
