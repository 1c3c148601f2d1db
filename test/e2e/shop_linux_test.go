package e2e

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/test/kit/check"
)

// refundShop pays refunds under the manual's recipe, and keeps its own books.
type refundShop struct {
	t         *testing.T
	r         *Region
	container *user
	guard     *guardChild // from the first refund on, so that it has the policy
	draw      *rand.Rand
	keys      map[string]*pci.PrivateKey // of the approvers
	paid      map[string]int             // by currency, and by currency and customer
	orders    int
	seen      map[string]int // outcomes
}

// writeShopPolicy returns the path of a file with the recipe.
func writeShopPolicy(t *testing.T) string {
	t.Helper()
	_, recipe, _ := strings.Cut(string(check.Must(os.ReadFile("../../docs/agents/recipes.md"))), "## Control a shop's refunds")
	_, recipe, _ = strings.Cut(recipe, "```yaml\n")
	recipe, _, _ = strings.Cut(recipe, "```")

	path := filepath.Join(t.TempDir(), "policy.yaml")
	check.NoError(t, os.WriteFile(path, []byte("version: 2\nextends: default\n"+recipe), 0o600))
	return path
}

// openShop registers the approvers and the agent. Fay has two devices, and one of them is in both teams.
func openShop(t *testing.T, r *Region) *refundShop {
	t.Helper()
	if untilMidnight := time.Until(time.Now().UTC().Truncate(24 * time.Hour).Add(24 * time.Hour)); untilMidnight < 3*time.Minute {
		<-time.After(untilMidnight + time.Second) // the books are of one day
	}

	s := &refundShop{
		t: t, r: r, draw: rand.New(rand.NewPCG(1, 2)),
		keys: map[string]*pci.PrivateKey{}, paid: map[string]int{}, seen: map[string]int{},
	}
	for _, approver := range [][3]string{{"fay", "fay", "finance"}, {"fay-phone", "Fay", "finance,cfo"}, {"gil", "gil", "cfo"}} {
		path, key := r.Key(approver[0])
		s.keys[approver[0]] = key
		operateAt(r, r.Leader(), "access", "register", approver[0]+"="+path, "--approver", "--owner", approver[1], "--teams", approver[2])
	}

	container := newUser(t)
	line := invitationIn(operateAt(r, r.Leader(), "invite", "agent", "--name", "support-bot", "--owner", "shop", "--reusable", "--valid", "720h"))
	container.env = []string{"BIZRA_INVITATION=" + line, "BIZRA_OUTBOX=" + t.TempDir()}
	s.container = container
	return s
}

// sign approves a request, and reports whether the region has accepted the signature.
func (s *refundShop) sign(name, id string) bool {
	var urls []string
	for _, v := range s.r.Voters {
		urls = append(urls, v.Ready.HTTP)
	}
	approver := &operate.Approver{
		Region: Client(s.t, urls), Public: new(s.keys[name].Public()), All: true,
		Open: func(operate.Passphrase) (pci.Signer, error) { return s.keys[name], nil },
	}

	list := check.Must(approver.Pending(s.t.Context(), id, operate.PageCallsMax))
	call, err := operate.FindPendingCall(list.Calls, id)
	return err == nil && approver.Decide(s.t.Context(), call, operate.Decision{Choice: operate.ApproveOnce}, nil) == nil
}

// refund asks for a refund in dollars' worth. While it is held, one more approver signs.
func (s *refundShop) refund(customer int, currency string, worth int) {
	s.t.Helper()
	unit := map[string]int{"USD": 1, "EUR": 1, "JPY": 150}[currency]
	s.orders++
	if s.guard == nil {
		s.guard = s.container.startGuard(s.container.program, "guard")
	}

	people := map[string]bool{}
	for attempt, signers := 0, []string{"fay", "fay-phone", "gil"}; ; attempt++ {
		s.guard.send(`{"id":1,"op":"begin","agent":"support-bot","session":"s%d","conversation":"chat-%[1]d","call":"c%d","tool":"refund",`+
			`"input":{"customer":"cus_%d","amount":%d,"currency":%q,"order":%[1]d},"context":{"user":"cus_%[3]d"}}`,
			s.orders, attempt, customer, worth*unit, currency)
		var response guardResponse
		check.NoError(s.t, json.Unmarshal(check.Must(s.guard.answers.ReadBytes('\n')), &response))

		if response.Decision == "deny" {
			s.seen["denied"]++
			s.checkDenial(customer, currency, worth, response.Reason)
			return
		}
		if response.Decision == "allow" {
			s.guard.send(`{"op":"finish","session":"s%d","call":"c%d","output":{}}`, s.orders, attempt)
			break
		}

		if len(signers) == 0 {
			s.t.Fatalf("everybody has signed, and the refund gets %+v", response)
		}
		if s.sign(signers[0], response.Approval) {
			people[strings.TrimSuffix(signers[0], "-phone")] = true
		}
		signers = signers[1:]
	}

	s.seen[fmt.Sprint("paid with ", len(people))]++
	account := fmt.Sprint(currency, customer)
	s.paid[currency] += worth
	s.paid[account] += worth
	if s.paid[currency] > 5000 || s.paid[account] > 3000 || (worth > 100 && !people["fay"]) || (worth > 2000 && len(people) < 2) {
		s.t.Errorf("paid %d %s to customer %d, signed by %v: the books have %d for them, and %d in all",
			worth*unit, currency, customer, people, s.paid[account], s.paid[currency])
	}
}

// checkDenial fails if the books had room for a refund.
func (s *refundShop) checkDenial(customer int, currency string, worth int, reason string) {
	s.t.Helper()
	if s.paid[currency]+worth <= 5000 && s.paid[fmt.Sprint(currency, customer)]+worth <= 3000 {
		s.t.Errorf("%d in %s for customer %d is denied: %s", worth, currency, customer, reason)
	}
}

// serve refunds something to each of 50 customers, in a currency of which one of them tries to get too much.
func (s *refundShop) serve(currency string) {
	s.t.Helper()
	greedy := 1 + s.draw.IntN(50)
	for _, worth := range []int{2500, 400, 400} {
		s.refund(greedy, currency, worth)
	}
	for customer := 1; customer <= 50; customer++ {
		s.refund(customer, currency, 1+s.draw.IntN(110))
	}
}

// close checks that the run has tried each control, and that the auditor's spreadsheet agrees with the books.
func (s *refundShop) close() {
	s.t.Helper()
	s.guard.exit(0)
	if s.seen["paid with 2"] < 3 || s.seen["denied"] < 6 {
		s.t.Errorf("the outcomes are %v", s.seen)
	}

	node := s.r.Leader().Socket()
	if signed := s.r.MustBizra("log", "--node", node, "--by", "fay", "--verdict", "allowed", "--text", "2500"); !strings.Contains(signed, "USD") {
		s.t.Errorf("the log lacks the refund that fay has signed first:\n%s", signed)
	}

	// Fay signs first. Her signature also shows on the held row, and so for a call that never runs.
	for _, command := range [][]string{{"log", "-n", "0"}, {"ledger", "audit", "--federation", filepath.Join(s.r.Dir, "federation.json")}} {
		held := s.r.MustBizra(append(command, "--node", node, "--by", "fay", "--verdict", "held", "--text", "375000", "--json")...)
		if !strings.Contains(held, "also_approved_by") {
			s.t.Errorf("bizra %v lacks the first signature of the held refund:\n%s", command, held)
		}
	}

	sheet := s.r.MustBizra("ledger", "audit", "--node", node, "--federation", filepath.Join(s.r.Dir, "federation.json"), "--verdict", "allowed", "--csv")
	isLarge := func(line string) bool {
		return strings.Contains(line, ",375000,JPY,amount=375000,") && strings.Contains(line, "gil 20") && strings.Contains(strings.ToLower(line), "fay 20")
	}
	if !slices.ContainsFunc(strings.Split(sheet, "\n"), isLarge) {
		s.t.Errorf("the spreadsheet lacks the large refund with both approvers:\n%s", sheet)
	}
}

func TestShop_KeepsLimitsAndSeatsThroughCrash(t *testing.T) {
	t.Parallel()
	r := Bootstrap(t, Options{Federation: []string{"--constitution", writeShopPolicy(t)}})
	s := openShop(t, r)

	s.refund(7, "EUR", 1500)
	s.serve("USD")

	leader := r.Leader()
	leader.Kill()
	leader.Start()
	leader.AwaitReady()

	s.refund(7, "EUR", 1501)
	s.serve("EUR")
	s.serve("JPY")
	s.close()
}

// A read replica has no attachments, so a recovery from it loses the key of the limits.
func TestShop_ContinuesAfterLosingLimitKey(t *testing.T) {
	t.Parallel()
	policy := filepath.Join(t.TempDir(), "policy.yaml")
	check.NoError(t, os.WriteFile(policy, []byte(`version: 2
extends: default
tools: {give: {does: changes}}
rules: [{name: customer, deny: {who: "owner:shop", tool: give}, above: {sum: amount, each: customer, limit: 500, per: month}}]
`), 0o600))
	r := Bootstrap(t, Options{Voters: 1, Federation: []string{"--constitution", policy}})
	replica := addReadReplica(t, r, r.Voters[0], "reader")
	key, _ := r.Key("bot")
	operateAt(r, r.Voters[0], "access", "register", "bot="+key, "--owner", "shop")

	sessions := 0
	give := func(at *Node, customer string, wantCode int) string {
		t.Helper()
		sessions++
		out, said, code := r.Bizra("session", "step", fmt.Sprint("s", sessions), "--node", at.Socket(), "--key", key, "--agent-id", "bot",
			"--tool", "give", "--args", `{"amount":300,"customer":"`+customer+`"}`)
		if code != wantCode {
			t.Fatalf("300 for %s: exit %d, want %d\n%s%s", customer, code, wantCode, out, said)
		}
		return out + said
	}

	const allowed, denied = 0, 3
	give(r.Voters[0], "ann", allowed)
	give(r.Voters[0], "ANN", denied)
	awaitEqual(t, []*Node{r.Voters[0], replica})
	r.Voters[0].Kill()
	replica.Stop()
	recoveryDrill{t, r, replica, []string{"--yes"}}.mustSucceed()
	replica.Start()
	reopen(r, replica)

	command := regexp.MustCompile(`bizra ledger erase ([0-9a-f]{64})`)
	status, _, _ := r.Bizra("status", "--node", replica.Socket(), "--json")
	advised := command.FindStringSubmatch(status)
	if denial := give(replica, "bob", denied); len(advised) < 2 || !strings.Contains(denial, advised[1]) {
		t.Fatalf("the status or the denial lacks the command:\n%s\n%s", status, denial)
	}

	operateAt(r, replica, "ledger", "erase", advised[1], "--yes")
	give(replica, "bob", allowed)
	give(replica, "bob", denied)
}
