package gossip

import (
	"fmt"
	"strings"
	"testing"
	"time"

	pb "github.com/libp2p/go-libp2p-pubsub/pb"
	"google.golang.org/protobuf/proto"

	"github.com/bizra/bizra/test/kit/testnet"
)

// In an attack, a voter of region a attacks the first node of its region. The attack must take place and do no harm.
// With the defense off, it must do harm, or the test would show nothing.
type attack struct {
	disableDefense func(*Config) // switches the defense off
	attack         func(t *testing.T, r *attacker)
	describeHarm   func(t *testing.T, r *attacker) string // describes the harm; empty for none
	wantReason     string                                 // expected in the reasons for the attacker's score
}

func (a attack) run(t *testing.T, isUndefended bool) (harm string, status PeerStatus) {
	runFederation(t, 2, 3, 2, func(t *testing.T, w *testFederation) {
		bad := w.nodes["a"][2]
		for _, n := range w.all() {
			if n != bad {
				n.start(func(c *Config) {
					if isUndefended {
						a.disableDefense(c)
					}
				})
			}
		}
		w.ConnectAll(bad.Node)
		testnet.Advance(5 * time.Second)
		r := bad.startAttack(w.nodes["a"][0])
		r.subscribe(certificates, Topic{Kind: Patterns})
		a.attack(t, r)
		harm = a.describeHarm(t, r)
		testnet.Advance(11 * time.Second) // until scores are copied
		status = r.status()

		// Honest messages must still reach every node.
		const honest = "ok:b:after the attack"
		if err := w.nodes["b"][0].router.Publish(certificates, []byte(honest)); err != nil {
			t.Fatal(err)
		}
		testnet.Advance(5 * time.Second)
		for _, n := range w.all() {
			if n != bad && n != w.nodes["b"][0] && n.receivedCount(honest) != 1 && !isUndefended {
				t.Errorf("a node of region %s received the honest message %d times", n.Region, n.receivedCount(honest))
			}
		}
		for _, n := range w.all() {
			if n == bad || n == r.victim || n.Region != "a" {
				continue
			}
			if st := r.victim.router.PeerStatus(n.Host.ID()); !isUndefended && (st.Score < 0 || st.Muted || len(st.Why) > 0) {
				t.Errorf("an honest peer is penalized: %+v", st)
			}
		}
	})
	return harm, status
}

func TestRouter_WithstandsAttacks(t *testing.T) {
	const many = 3000
	for name, a := range map[string]attack{
		"spam": {
			disableDefense: func(c *Config) { c.disabled.rates = true },
			attack: func(t *testing.T, r *attacker) {
				for i := range many {
					r.publish(certificates, fmt.Sprintf("ok:a:spam %d", i))
				}
				testnet.Advance(3 * time.Second)
			},
			describeHarm: func(t *testing.T, r *attacker) string {
				if r.sent != many {
					t.Fatalf("%d messages were sent", r.sent)
				}
				if distinct, _ := countValidated(r.victim, "ok:a:spam"); distinct > 200 {
					return fmt.Sprintf("%d messages from one peer were validated and relayed at once", distinct)
				}
				return ""
			},
			wantReason: "over its rate limit",
		},
		"invalid messages": {
			disableDefense: func(c *Config) { c.disabled.scoring, c.disabled.breaker = true, true },
			attack: func(t *testing.T, r *attacker) {
				for i := range 100 {
					r.publish(certificates, fmt.Sprintf("bad:a:invalid %d", i))
					testnet.Advance(500 * time.Millisecond)
				}
			},
			describeHarm: func(t *testing.T, r *attacker) string {
				if r.sent != 100 {
					t.Fatalf("%d messages were sent", r.sent)
				}
				if distinct, _ := countValidated(r.victim, "bad:a:invalid"); distinct > 10 {
					return fmt.Sprintf("%d invalid messages had to be validated", distinct)
				}
				return ""
			},
			wantReason: "invalid messages",
		},
		"replay of one message": {
			disableDefense: func(c *Config) { c.disabled.breaker = true },
			attack: func(t *testing.T, r *attacker) {
				for range 200 {
					r.publish(certificates, "ok:a:once", "ok:a:once", "ok:a:once")
					testnet.Advance(100 * time.Millisecond)
				}
			},
			describeHarm: func(t *testing.T, r *attacker) string {
				if r.sent != 600 {
					t.Fatalf("%d messages were sent", r.sent)
				}
				if _, times := countValidated(r.victim, "ok:a:once"); times != 1 {
					t.Errorf("it was validated %d times", times)
				}
				if !r.status().Muted {
					return "the attacker is not muted"
				}
				return ""
			},
			wantReason: "repeated about",
		},
		"replay under new names": {
			disableDefense: func(c *Config) { c.disabled.resultCache = true },
			attack: func(t *testing.T, r *attacker) {
				for i := range 256 {
					r.send(&pb.RPC{Publish: []*pb.Message{r.message(certificates, uint8(i), "ok:a:same")}})
					testnet.Advance(20 * time.Millisecond)
				}
			},
			describeHarm: func(t *testing.T, r *attacker) string {
				if r.sent != 256 {
					t.Fatalf("%d messages were sent", r.sent)
				}
				if _, times := countValidated(r.victim, "ok:a:same"); times > 1 {
					return fmt.Sprintf("it was validated %d times", times)
				}
				return ""
			},
			wantReason: "repeated about",
		},
		"trespass": {
			disableDefense: func(c *Config) { c.disabled.breaker, c.disabled.scoring = true, true },
			attack: func(t *testing.T, r *attacker) {
				for i := range 300 {
					r.publish(Topic{Kind: Members, Region: "b"}, fmt.Sprintf("ok:b:not mine %d", i))
					testnet.Advance(20 * time.Millisecond)
				}
			},
			describeHarm: func(t *testing.T, r *attacker) string {
				if distinct, _ := countValidated(r.victim, "ok:b:not mine"); distinct > 0 {
					t.Errorf("%d messages on a topic that the peer may not use were validated", distinct)
				}
				if !r.status().Muted {
					return "the attacker is not muted"
				}
				return ""
			},
			wantReason: "not authorized to use",
		},
		"IHAVE flood": {
			disableDefense: func(c *Config) {
				c.disabled.rates = true
				c.disabled.scoring = true
				c.disabled.breaker = true
			},
			attack: func(t *testing.T, r *attacker) {
				for i := range 400 {
					ids := make([]string, 500)
					for k := range ids {
						ids[k] = fmt.Sprintf("%010d%010d", i, k)
					}
					r.send(&pb.RPC{
						Control: &pb.ControlMessage{
							Ihave: []*pb.ControlIHave{{TopicID: proto.String(r.topicName(certificates)), MessageIDs: ids}},
						},
					})
					testnet.Advance(50 * time.Millisecond)
				}
			},
			describeHarm: func(t *testing.T, r *attacker) string {
				asked := 0
				r.mu.Lock()
				defer r.mu.Unlock()

				for _, rpc := range r.receivedRPCs {
					for _, w := range rpc.GetControl().GetIwant() {
						asked += len(w.MessageIDs)
					}
				}

				if asked == 0 {
					t.Fatal("the victim requested nothing: the attack did not happen")
				}
				if asked > 10000 {
					return fmt.Sprintf("the victim requested %d messages that do not exist", asked)
				}
				return ""
			},
			wantReason: "offered",
		},
		"IWANT flood": {
			disableDefense: func(c *Config) {
				c.disabled.rates = true
				c.disabled.scoring = true
				c.disabled.breaker = true
			},
			attack: func(t *testing.T, r *attacker) {
				var ids []string
				for i := range 100 {
					payload := fmt.Sprintf("ok:a:%d %s", i, strings.Repeat("x", 1000))
					if err := r.victim.router.Publish(certificates, []byte(payload)); err != nil {
						t.Fatal(err)
					}
					ids = append(ids, MessageID(r.message(certificates, 0, payload)))
				}

				testnet.Advance(100 * time.Millisecond)
				r.mu.Lock()
				r.receivedRPCs = nil
				r.mu.Unlock()
				for range 40 {
					r.send(&pb.RPC{Control: &pb.ControlMessage{Iwant: []*pb.ControlIWant{{MessageIDs: ids}}}})
					testnet.Advance(50 * time.Millisecond)
				}
			},
			describeHarm: func(t *testing.T, r *attacker) string {
				served := 0
				r.mu.Lock()
				defer r.mu.Unlock()

				for _, rpc := range r.receivedRPCs {
					served += len(rpc.Publish)
				}

				if served == 0 {
					t.Fatal("nothing was served: the attack did not happen")
				}
				if served > 250 { // GossipSub serves each message up to three times
					return fmt.Sprintf("%d messages were served", served)
				}
				return ""
			},
			wantReason: "requested",
		},
		"graft flood": {
			disableDefense: func(c *Config) {
				c.disabled.rates = true
				c.disabled.scoring = true
				c.disabled.breaker = true
			},
			attack: func(t *testing.T, r *attacker) {
				graft := []*pb.ControlGraft{{TopicID: proto.String(r.topicName(certificates))}}
				prune := []*pb.ControlPrune{{TopicID: proto.String(r.topicName(certificates))}}
				for range 1000 {
					r.send(&pb.RPC{Control: &pb.ControlMessage{Graft: graft}})
					r.send(&pb.RPC{Control: &pb.ControlMessage{Prune: prune}})
					testnet.Advance(10 * time.Millisecond)
				}
			},
			describeHarm: func(t *testing.T, r *attacker) string {
				answers := 0
				r.mu.Lock()
				defer r.mu.Unlock()

				for _, rpc := range r.receivedRPCs {
					answers += len(rpc.GetControl().GetPrune())
				}

				if answers == 0 {
					t.Fatal("no graft was refused: the attack did not happen")
				}
				if answers > 500 {
					return fmt.Sprintf("the victim answered %d times", answers)
				}
				return ""
			},
			wantReason: "joined",
		},
	} {
		t.Run(name, func(t *testing.T) {
			harm, status := a.run(t, false)
			if harm != "" {
				t.Errorf("harm: %s", harm)
			}
			if status.Score >= 0 && !status.Muted {
				t.Errorf("the attacker is not penalized: %+v", status)
			}
			if !strings.Contains(strings.Join(status.Why, "; "), a.wantReason) {
				t.Errorf("reasons for the score are %q, want one that contains %q", status.Why, a.wantReason)
			}
			t.Logf("score %.1f, muted %v: %q", status.Score, status.Muted, status.Why)
		})
		t.Run(name+", undefended", func(t *testing.T) {
			if harm, _ := a.run(t, true); harm == "" {
				t.Error("the attack does no harm although the defense is off: the test shows nothing")
			} else {
				t.Log(harm)
			}
		})
	}
}
