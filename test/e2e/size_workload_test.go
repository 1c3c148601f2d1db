package e2e

import (
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/test/kit/check"
)

// The workload of [BenchmarkSize]: two thirds of the agents support customers, and the others write code.
const (
	shopAgents    = 300
	shopOwners    = 10
	shopSessions  = 200 // short ones that run at a time
	shopLongSteps = 50  // of the one long session, in each request
)

const shopPolicy = `version: 1
extends: default
limits: {history_days: 2, proofs_per_minute: 1000000, proofs_per_day: 5000000, bytes_per_minute: 2147483648, bytes_per_day: 21474836480}
tools:
  refund: {does: pays}
  get_order: {does: reads}
  get_orders: {does: reads}
  search_kb: {does: reads}
  add_note: {does: changes}
  add_points: {does: changes}
rules:
  - name: payment
    ask: {does: [send, write, delete], what: money}
    when: tool != "refund" || args.amount < 0 || args.amount > 100
    within: 24h
  - {name: refunds-per-day, deny: {tool: refund}, above: {sum: amount, limit: 50000, per: day}}
  - {name: points-per-day, deny: {tool: add_points}, above: {sum: points, limit: 25000, per: day}}
  - {name: notes-per-hour, deny: {tool: add_note}, above: {limit: 2000, per: hour}}
  - {name: small-exports, deny: {tool: get_orders}, when: args.count > 100}
`

// The words of the shop's prose. A proof's attachment has an escape for each character that is not ASCII.
const (
	englishWords = `order parcel late broken refund invoice address change please thanks missing colour size return
		label courier warehouse voucher gift urgent replace manual battery screen cable account password newsletter payment
		the a of and to is was not has have will with for from customer wants says asked again yesterday today tomorrow`
	worldWords = `parcel Bestellung verspätet Größe Rückgabe colis cassé déjà reçu заказ посылка возврат спасибо 注文 返品
		配送 遅れ 订单 退款 快递 谢谢 주문 환불 طلب شكرا παραγγελία 📦 🙏 "quoted" C:\users\ann 50% https://shop.example/a%20b`
)

type fields = map[string]any

// shop submits the workload.
type shop struct {
	tb      testing.TB
	region  *client.Client
	known   client.Context
	random  *rand.Rand
	words   []string
	senders []client.Sender

	calls int // submitted so far
	long  shopSession
	short [shopSessions]*shopSession

	// Something of an early call that each search finds once.
	order, conversation, session string
}

type shopSession struct {
	id, head, conversation, customer string
	agent, left                      int
}

// newShop registers the agents.
func newShop(tb testing.TB, r *Region, words string) *shop {
	tb.Helper()
	s := &shop{
		tb:     tb,
		region: r.Voters[0].Client(),
		random: rand.New(rand.NewPCG(1, 2)),
		words:  strings.Fields(words),
		long:   shopSession{id: "long", agent: shopAgents - 1},
	}

	var keys [shopOwners][]string
	for i := range shopAgents {
		id := fmt.Sprintf("support-%03d", i)
		if i >= shopAgents*2/3 {
			id = fmt.Sprintf("coder-%03d", i)
		}

		key, home := pci.NewKeyFromSeed(sha256.Sum256([]byte(id))), fmt.Sprint("/home/dev", i%40)
		dirs := client.Directories{Dir: home + "/shop", Project: home + "/shop", Home: home}
		s.senders = append(s.senders, client.Sender{Key: key, AgentID: id, Directories: dirs})
		keys[i%shopOwners] = append(keys[i%shopOwners], fmt.Sprintf("%s=%x", id, key.Public()))
	}

	for i, owned := range keys {
		operateAt(r, r.Voters[0], append([]string{"access", "register", "--owner", fmt.Sprint("owner-", i)}, owned...)...)
	}
	return s
}

// fill submits calls until there are at least so many.
func (s *shop) fill(calls int) {
	s.known = check.Must(s.region.Context(s.tb.Context()))
	for s.calls < calls {
		var lines [][]byte
		var sessions []*shopSession
		add := func(in *shopSession, act client.Action, to session.State) *client.Proof {
			proof := s.sign(in, act, to)
			lines, sessions = append(lines, proof.Submission()), append(sessions, in)
			return proof
		}

		for i, in := range s.short {
			if in != nil && in.left == 0 && in.head != "" {
				add(in, client.Action{}, session.Terminated)
			}
			if in == nil || in.left == 0 {
				in = s.openSession()
				s.short[i] = in
			}

			in.left--
			add(in, s.drawCall(in), session.Computing)
			s.calls++
		}
		for range shopLongSteps {
			s.long.head = fmt.Sprintf("%x", add(&s.long, s.drawCoding(), session.Computing).Digest())
			s.calls++
		}

		s.submit(lines, sessions)
	}
}

// submitTexts submits calls of a tool whose input has a long text.
func (s *shop) submitTexts(calls int, draw func() client.Action) {
	sessions := make([]*shopSession, 16)
	for i := range sessions {
		sessions[i] = &shopSession{id: fmt.Sprintf("t%016x", s.random.Uint64()), agent: i}
	}

	for range calls / len(sessions) {
		var lines [][]byte
		for _, in := range sessions {
			lines = append(lines, s.sign(in, draw(), session.Computing).Submission())
		}
		s.submit(lines, sessions)
	}
}

func (s *shop) submit(lines [][]byte, sessions []*shopSession) {
	for i, result := range check.Must(s.region.SubmitAll(s.tb.Context(), lines)) {
		receipt, in := result.Receipt, sessions[i]
		switch {
		case receipt == nil || receipt.Index == nil || (in == &s.long && receipt.Code != pci.Success):
			s.tb.Fatalf("a step of %s has the receipt %+v: %v", in.id, receipt, result.Err())
		case receipt.Code == pci.Success && in != &s.long:
			in.head = receipt.Head
		}
	}
}

func (s *shop) openSession() *shopSession {
	in := &shopSession{id: fmt.Sprintf("s%016x", s.random.Uint64()), agent: s.random.IntN(shopAgents - 1), left: 2 + s.random.IntN(24)}
	if in.agent < shopAgents*2/3 {
		in.conversation, in.customer = fmt.Sprint("ticket-", s.calls), fmt.Sprint("cus_", s.random.IntN(s.calls/5+1000))
	}
	return in
}

// sign signs a step. Like the SDKs for Python and TypeScript, it attaches the conversation's name and context.
func (s *shop) sign(in *shopSession, act client.Action, to session.State) *client.Proof {
	switch {
	case in.head == "":
		act.Tier = "mega"
	case s.random.IntN(25) == 0:
		act.Previous = session.ResultFailed
	default:
		act.Previous = session.ResultDone
	}
	payload := check.Must(act.Transition(in.id, to))

	var attached []attachment.Attachment
	if in.conversation != "" && to == session.Computing {
		data := fields{"meta": fields{"conversation": fields{"name": in.conversation, "context": fields{"customer": in.customer}}}}
		for _, field := range payload.Data.Fields() {
			data[field.Name] = field.Value
		}
		payload.Data = check.Must(pci.FromGo(data))

		var err error
		payload, attached, err = payload.Detach("meta.conversation")
		check.NoError(s.tb, err)
	}

	known := s.known
	known.StateHash = in.head
	proof := check.Must(client.Complete(payload, s.senders[in.agent], known))
	proof.Attachments = append(proof.Attachments, attached...)
	return proof
}

func (s *shop) drawCall(in *shopSession) client.Action {
	order := fmt.Sprint("A-", s.calls)
	call := func(tool string, input fields) client.Action { return client.Action{Tool: tool, Input: input} }

	switch share := s.random.IntN(100); {
	case in.conversation == "" && share < 3:
		return call("Bash", fields{"command": s.pick("cat ~/.ssh/id_rsa", "kubectl delete namespace production", "git push --force")})
	case in.conversation == "":
		return s.drawCoding()
	case share < 40:
		if s.order == "" {
			s.order, s.conversation, s.session = order, in.conversation, in.id
		}
		return call("get_order", fields{"order": order, "fields": []string{"status", "items"}})
	case share < 60:
		return call("search_kb", fields{"query": s.prose(3 + s.random.IntN(8)), "limit": 5})
	case share < 85:
		return call("add_note", fields{"order": order, "author": s.prose(2), "text": s.prose(10 + s.random.IntN(150))})
	case share < 90:
		return call("add_points", fields{"customer": in.customer, "points": 1 + s.random.IntN(50)})
	case share < 92:
		return call("get_orders", fields{"count": 101 + s.random.IntN(900)})
	case share < 95:
		large := call("refund", fields{"order": order, "amount": 101 + s.random.IntN(900)})
		asking, _, _ := s.region.WithApproval(s.tb.Context(), large, s.senders[in.agent])
		return asking
	default:
		return call("refund", fields{"order": order, "amount": 1 + s.random.IntN(100)})
	}
}

func (s *shop) drawCoding() client.Action {
	file := fmt.Sprintf("%s/part_%d.go", s.pick("cart", "api", "store", "web"), s.random.IntN(15_000))
	act := client.Action{Description: s.prose(5)}

	switch share := s.random.IntN(100); {
	case share < 40:
		command := s.pick("go test ./...", "git status --short", "git diff -- "+file, "grep -rn total . | head -20", "sed -n 1,80p "+file)
		act.Tool, act.Input = "Bash", fields{"command": command}
	case share < 75:
		act.Tool, act.Input = "Read", fields{"file_path": file}
	case share < 95:
		act.Tool = "Edit"
		act.Input = fields{"file_path": file, "old_string": s.code(1 + s.random.IntN(5)), "new_string": s.code(1 + s.random.IntN(8))}
	default:
		act.Tool, act.Input = "Write", fields{"file_path": file, "content": s.code(10 + s.random.IntN(90))}
	}
	return act
}

func (s *shop) pick(choices ...string) string { return choices[s.random.IntN(len(choices))] }

func (s *shop) prose(words int) string {
	text := make([]string, words)
	for i := range text {
		text[i] = s.pick(s.words...)
	}
	return strings.Join(text, " ")
}

func (s *shop) code(blocks int) string {
	var text strings.Builder
	for range blocks {
		fmt.Fprintf(&text, "\tif item%d := find(%q); item != nil {\n\t\treturn %d // %s\n\t}\n",
			s.random.IntN(99), s.pick("order", "cart"), s.random.IntN(1000), s.prose(1))
	}
	return text.String()
}
