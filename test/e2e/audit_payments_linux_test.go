package e2e

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/callreport"
	"github.com/bizra/bizra/test/kit/check"
)

const (
	paymentsWanted = 1000
	ordersMax      = 5 * paymentsWanted // more means that the agent cannot pay
	podCount       = 16
	racersPerOrder = 3
	approvalAbove  = 100
)

// paymentPolicy is the policy in docs/agents/approvals.md, with a number that makes each version differ.
const paymentPolicy = `version: 1
extends: default
tools:
  refund: {does: pays}
rules:
  - name: payment
    ask: {does: [send, write, delete], what: money}
    when: '!(tool == "refund" && args.amount >= 0 && args.amount <= %d)'
    by: team:finance
    within: 4h
    message: Large refunds require approval by finance (%d).
`

// TestAudit_ListsEveryPayment lets containers pay through a closed region of three voters, while they are
// killed, revoked and cut off at every step of a payment. The bank's own list is then compared with the audit's.
func TestAudit_ListsEveryPayment(t *testing.T) {
	t.Parallel()
	shop := newPayingShop(t)
	shop.work(rand.New(rand.NewPCG(check.Seed(t), 0)))
	t.Logf("%d payments in %d calls; events: %v", len(shop.bank), shop.calls.Load(), shop.events)

	// The faults have happened, or work would not have ended. These counts show that they had an effect.
	for event, least := range map[string]int{eventCutOff: 3, eventRevoked: 3, eventRaceWon: 20} {
		if shop.events[event] < least {
			t.Errorf("%q happened %d times, want at least %d", event, shop.events[event], least)
		}
	}

	// A backup waits for a certificate of all acknowledged entries, which the audit of the node then has too.
	region := shop.region
	leader := region.Leader()
	backup := filepath.Join(region.Dir, "backup")
	region.MustBizra("ledger", "backup", "--out", backup, "--node", leader.Ready.HTTP, "--token", shop.token)
	shop.compare("the node", shop.audit("--node", leader.Ready.HTTP, "--token", shop.token))

	leader.Stop()
	for _, voter := range region.Others(leader) {
		voter.Kill()
	}
	shop.compare("the backup", shop.audit("--backup", backup))
	shop.compare("the disk of a stopped voter", shop.audit("--data-dir", leader.DataDir))
}

// Events that the test counts.
const (
	eventCutOff  = "a call of a container that is cut off is denied"
	eventRevoked = "a call of a revoked container is denied"
	eventRaceWon = "one instance uses an approval, and another must ask again"
)

// paymentFault is something that goes wrong at one step of a payment.
type paymentFault struct{ what, when string }

// The values of paymentFault.what. The first three concern one container.
const (
	faultKill       = "kill"
	faultCut        = "cut off"
	faultDeafen     = "lose responses"
	faultRevoke     = "revoke and invite again"
	faultRotate     = "rotate, and revoke the previous line"
	faultKillLeader = "kill the leader"
	faultNewPolicy  = "change the policy"
)

// The values of paymentFault.when.
const (
	beforeCall   = "before the call"
	duringCommit = "while the guard decides"
	beforePaying = "between commit and payment"
	afterPaying  = "between payment and result"
)

func (f paymentFault) concernsOnePod() bool {
	return f.what == "" || f.what == faultKill || f.what == faultCut || f.what == faultDeafen
}

// paymentFaults returns all faults that must happen.
func paymentFaults() []paymentFault {
	faults := []paymentFault{{faultKillLeader, duringCommit}, {faultNewPolicy, beforeCall}, {faultRotate, beforeCall}}
	for _, when := range []string{beforeCall, duringCommit, beforePaying, afterPaying} {
		for what, count := range map[string]int{faultKill: 12, faultCut: 3, faultDeafen: 2, faultRevoke: 1} {
			faults = append(faults, slices.Repeat([]paymentFault{{what, when}}, count)...)
		}
	}

	slices.SortFunc(faults, func(a, b paymentFault) int { return strings.Compare(a.what+a.when, b.what+b.when) })
	return faults
}

// refundOrder is one refund that the agent tries to make.
type refundOrder struct {
	Order  string `json:"order"`
	Amount int    `json:"amount"`

	fault paymentFault
	delay time.Duration // from the request to a fault duringCommit
	dies  bool          // the container does not survive a cut
}

// bankPayment is a line in the bank's own list.
type bankPayment struct {
	order  string
	amount int
	// The versions of the policy that were active while the guard decided.
	policyMin, policyMax int64
}

// payingShop is an agent with its region, its approver and its bank.
type payingShop struct {
	t        *testing.T
	region   *Region
	links    *Links
	token    string // of a reader
	approver *operate.Approver
	idle     chan *pod

	// The version of the policy is between these two, which differ only during a change.
	policyMin, policyMax atomic.Int64
	calls                atomic.Int64

	mu        sync.Mutex // guards the fields below
	line      *agentInvitation
	faults    []paymentFault // that have yet to happen
	bank      []bankPayment
	approvals map[string]int // signatures that the approver may have given, by order
	events    map[string]int
}

// agentInvitation is an invitation of the agent.
type agentInvitation struct {
	text    string
	doomed  atomic.Bool // its revocation has begun
	revoked atomic.Bool // the region has acknowledged that
}

func newPayingShop(t *testing.T) *payingShop {
	t.Helper()
	regions, links := BootstrapLinked(t, Options{Name: "shop", Closed: true}, "eu")
	links.AdmitClients()

	s := &payingShop{
		t: t, region: regions[0], links: links, idle: make(chan *pod, podCount),
		faults: paymentFaults(), approvals: map[string]int{}, events: map[string]int{},
	}
	s.token = strings.TrimSpace(s.operate("access", "token", "--name", "auditor", "--role", "reader"))

	keyFile, key := s.region.Key("fay")
	s.operate("access", "register", "--owner", "fay", "--teams", "finance", "--approver", "fay="+keyFile)

	var urls []string
	for _, voter := range s.region.Voters {
		urls = append(urls, voter.Socket())
	}
	s.approver = &operate.Approver{
		Region: Client(t, urls),
		Open:   func(operate.Passphrase) (pci.Signer, error) { return key, nil },
	}

	s.policyMax.Store(1)
	s.changePolicy()
	s.invite()

	for range podCount {
		s.idle <- &pod{shop: s}
	}
	return s
}

// operate runs an operator's command. Only the test's own goroutine may call it, and the next three methods.
func (s *payingShop) operate(args ...string) string {
	s.t.Helper()
	return s.region.MustBizra(append(args, "--node", s.region.Voters[0].Socket(), "--operator-key", s.region.Operator)...)
}

func (s *payingShop) changePolicy() {
	version := s.policyMax.Add(1)
	file := filepath.Join(s.region.Dir, "policy.yaml")
	check.NoError(s.t, os.WriteFile(file, fmt.Appendf(nil, paymentPolicy, approvalAbove, version), 0o600))

	s.operate("constitution", "apply", file, "--yes")
	s.policyMin.Store(version)
}

// invite gives new containers a new line.
func (s *payingShop) invite() {
	text := invitationIn(s.operate("invite", "agent", "--name", "support-bot", "--owner", "shop", "--reusable"))

	s.mu.Lock()
	defer s.mu.Unlock()
	s.line = &agentInvitation{text: text}
}

func (s *payingShop) revoke(name string, line *agentInvitation) {
	line.doomed.Store(true)
	s.operate("access", "revoke", name, "--yes")
	line.revoked.Store(true)
}

func (s *payingShop) currentInvitation() *agentInvitation {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.line
}

func (s *payingShop) count(event string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.events[event]++
}

// work gives orders to the containers until the bank has enough payments, and every fault has happened.
func (s *payingShop) work(random *rand.Rand) {
	var running sync.WaitGroup
	defer func() {
		running.Wait()
		for range len(s.idle) {
			(<-s.idle).kill()
		}
	}()

	for number := 0; !s.t.Failed(); number++ {
		if number == ordersMax {
			s.t.Errorf("%d orders were not enough", ordersMax)
			return
		}

		order, isDone := s.nextOrder(random, number)
		if isDone {
			// An order that is still running may give its fault back.
			running.Wait()
			if order, isDone = s.nextOrder(random, number); isDone {
				return
			}
		}

		pods := []*pod{<-s.idle}
		for order.Amount > approvalAbove && len(pods) < racersPerOrder {
			pods = append(pods, <-s.idle)
		}

		// The other containers keep paying while this goroutine changes the region.
		if order.fault.concernsOnePod() {
			running.Go(func() { s.fulfill(order, pods) })
		} else {
			s.fulfill(order, pods)
		}
	}
}

func (s *payingShop) nextOrder(random *rand.Rand, number int) (_ *refundOrder, isDone bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	order := &refundOrder{
		Order:  fmt.Sprint("A-", number),
		Amount: 1 + random.IntN(approvalAbove),
		delay:  time.Duration(random.IntN(20_000)) * time.Microsecond,
		dies:   random.IntN(2) == 0,
	}

	// The faults end early enough that the last payments, and not an idle test, wait for the guards' timeouts.
	// Large refunds get more than their share of faults.
	isFaulty := random.IntN(max(1, paymentsWanted*4/5-len(s.bank))) < len(s.faults)
	if isFaulty {
		at := random.IntN(len(s.faults))
		order.fault = s.faults[at]
		s.faults = slices.Delete(s.faults, at, at+1)
	}
	if random.IntN(12) == 0 || (isFaulty && random.IntN(4) == 0) {
		order.Amount += approvalAbove
	}

	return order, !isFaulty && len(s.bank) >= paymentsWanted
}

// fulfill tries to pay an order, and gives the containers back. It gives the fault back too, if that did not happen.
func (s *payingShop) fulfill(order *refundOrder, pods []*pod) {
	defer func() {
		for _, one := range pods {
			s.idle <- one
		}

		s.mu.Lock()
		defer s.mu.Unlock()
		if order.fault.what != "" {
			s.faults = append(s.faults, order.fault)
		}
	}()

	if order.Amount <= approvalAbove {
		pods[0].refund(order)
		return
	}

	faultless := &refundOrder{Order: order.Order, Amount: order.Amount, dies: order.dies}
	asked := pods[0].refund(faultless)
	if asked.Decision != "wait" || !s.decide(order, pods[0], asked.Approval, operate.ApproveOnce) {
		return
	}

	// All instances repeat the approved call at once. The fault hits the first.
	responses := make([]podResponse, len(pods))
	var racing sync.WaitGroup
	for i := 1; i < len(pods); i++ {
		racing.Go(func() { responses[i] = pods[i].refund(faultless) })
	}
	responses[0] = pods[0].refund(order)
	racing.Wait()

	lost := slices.IndexFunc(responses, func(r podResponse) bool { return r.Decision == "wait" })
	if lost < 0 {
		return
	}
	if slices.ContainsFunc(responses, func(r podResponse) bool { return r.Decision == "allow" }) {
		s.count(eventRaceWon)
	}
	s.decide(order, pods[lost], responses[lost].Approval, operate.DenyCall)
}

// decide lets the approver sign a decision about the request of a container. That can fail, because revoking an agent
// deletes its requests.
func (s *payingShop) decide(order *refundOrder, asker *pod, id string, choice operate.Choice) bool {
	call, err := s.approver.Find(s.t.Context(), id)
	if err == nil && choice == operate.ApproveOnce {
		s.mu.Lock()
		s.approvals[order.Order]++
		s.mu.Unlock()
	}
	if err == nil {
		err = s.approver.Decide(s.t.Context(), call, operate.Decision{Choice: choice}, nil)
	}

	// An ID has the request's entry only if the region has confirmed the request.
	isConfirmed := strings.Contains(id, "-")
	isGone := errors.Is(err, operate.ErrNotPending) || errors.Is(err, operate.ErrDenied)
	isDoomed := asker.line.doomed.Load()
	switch {
	case isConfirmed && isGone && !isDoomed:
		s.t.Errorf("the request of order %s is gone, although its agent is not revoked: %v", order.Order, err)
	case err != nil:
		s.t.Logf("the approver cannot decide %q about order %s (revoked: %t): %v", choice, order.Order, isDoomed, err)
	}
	return err == nil
}

// pod is a container: a real bizra-guard with a home of its own, which is lost with it. The application is a goroutine.
type pod struct {
	shop *payingShop

	guard     *exec.Cmd // nil until the next call starts a new container
	home      string
	line      *agentInvitation
	requests  io.Writer
	responses *bufio.Reader
	log       *bytes.Buffer
	cutPorts  []int // nil while it is connected
}

type podResponse struct {
	Decision, Reason, Approval string
	Retryable                  bool
}

func (p *pod) start() (err error) {
	if p.home, err = os.MkdirTemp(p.shop.region.Dir, "pod-"); err != nil {
		return err
	}

	p.line = p.shop.currentInvitation()
	p.log = &bytes.Buffer{}
	guard := exec.CommandContext(p.shop.t.Context(), builtPrograms(p.shop.t).guard)
	guard.Env = []string{"HOME=" + p.home, "TMPDIR=" + p.home, "BIZRA_INVITATION=" + p.line.text}
	guard.Stderr = p.log

	requests, errIn := guard.StdinPipe()
	responses, errOut := guard.StdoutPipe()
	if err := errors.Join(errIn, errOut, guard.Start()); err != nil {
		return err
	}

	p.guard = guard
	p.requests = requests
	p.responses = bufio.NewReader(responses)
	return nil
}

// kill ends the container with SIGKILL, and deletes its files.
func (p *pod) kill() {
	if p.guard == nil {
		return
	}

	_ = p.guard.Process.Kill() // it may have exited
	_ = p.guard.Wait()         // it reports the signal
	p.guard = nil
	p.reconnect()

	if err := os.RemoveAll(p.home); err != nil {
		p.shop.t.Error(err)
	}
}

func (p *pod) reconnect() {
	p.shop.links.SetClient(p.cutPorts, ClientConnected)
	p.cutPorts = nil
}

// refund is the application's tool call. It pays only after the guard has allowed that.
func (p *pod) refund(order *refundOrder) (response podResponse) {
	shop := p.shop
	if p.guard == nil {
		if err := p.start(); err != nil {
			shop.t.Errorf("start a container: %v", err)
			return response
		}
	}
	if !p.survives(order, beforeCall) {
		return response
	}

	wasRevoked := p.line.revoked.Load()
	wasCut := p.cutPorts != nil
	payment := bankPayment{order: order.Order, amount: order.Amount, policyMin: shop.policyMin.Load()}
	call := fmt.Sprint("call-", shop.calls.Add(1))
	p.send(map[string]any{
		"id": 1, "op": "begin", "session": order.Order, "conversation": order.Order, "call": call,
		"tool": "refund", "input": order, "declared": map[string]any{"does": "pays"},
	})
	if !p.survives(order, duringCommit) {
		return response
	}

	response = p.receive()
	if response.Decision != "allow" {
		p.noteDenial(order, response, wasCut, wasRevoked)
		return response
	}
	if wasRevoked || wasCut {
		shop.t.Errorf("order %s is allowed in a container that is revoked (%t) or cut off (%t)",
			order.Order, wasRevoked, wasCut)
	}

	payment.policyMax = shop.policyMax.Load()
	if !p.survives(order, beforePaying) {
		return response
	}

	shop.mu.Lock()
	shop.bank = append(shop.bank, payment)
	shop.mu.Unlock()

	if p.survives(order, afterPaying) {
		p.send(map[string]any{"op": "finish", "session": order.Order, "call": call, "output": "refunded"})
		p.send(map[string]any{"op": "end", "session": order.Order})
	}
	return response
}

// noteDenial counts a call that may not run, and repairs or replaces the container as an orchestrator would.
func (p *pod) noteDenial(order *refundOrder, response podResponse, wasCut, wasRevoked bool) {
	isDoomed := p.line.doomed.Load()
	switch {
	case wasRevoked:
		p.shop.count(eventRevoked)
	case wasCut && !isDoomed && !response.Retryable:
		p.shop.t.Errorf("a container that is cut off gets %+v, want a retryable denial", response)
	case wasCut:
		p.shop.count(eventCutOff)
	case response.Decision == "deny" && !response.Retryable && !isDoomed:
		p.shop.t.Errorf("order %s is denied permanently: %s", order.Order, response.Reason)
	}

	if isDoomed || (p.cutPorts != nil && order.dies) {
		p.kill()
	}
	p.reconnect()
}

func (p *pod) send(request map[string]any) {
	if err := json.NewEncoder(p.requests).Encode(request); err != nil {
		p.shop.t.Errorf("write to the guard: %v", err)
	}
}

func (p *pod) receive() (response podResponse) {
	process := p.guard.Process
	watchdog := time.AfterFunc(Patience, func() { _ = process.Kill() })
	defer watchdog.Stop()

	line, err := p.responses.ReadBytes('\n')
	if err := errors.Join(err, json.Unmarshal(line, &response)); err != nil {
		p.kill()
		p.shop.t.Errorf("the guard responds %q: %v\n%s", line, err, p.log)
	}
	return response
}

// survives lets the order's fault happen if this is its step, and reports whether the container still runs.
func (p *pod) survives(order *refundOrder, step string) bool {
	if order.fault.when != step {
		return true
	}
	if step == duringCommit {
		<-time.After(order.delay) // not a wait for anything: it moves the fault through the steps of the commit
	}

	shop := p.shop
	switch order.fault.what {
	case faultKill:
		p.kill()
	case faultCut, faultDeafen:
		if !p.cut(order.fault.what) {
			return true
		}
	case faultRevoke:
		shop.revoke("support-bot", shop.currentInvitation())
		shop.invite()
	case faultRotate:
		previous := shop.currentInvitation()
		shop.invite()
		shop.revoke("support-bot.previous", previous)
	case faultKillLeader:
		leader := shop.region.Leader()
		leader.Kill()
		shop.region.Leader()
		leader.Start()
		leader.AwaitReady()
	case faultNewPolicy:
		shop.changePolicy()
	}

	shop.count(order.fault.what)
	order.fault = paymentFault{}
	return p.guard != nil
}

// cut drops the packets of the container until its next denial. It fails for a guard that has not connected yet.
func (p *pod) cut(fault string) bool {
	ports := udpPortsOf(p.guard.Process.Pid)
	if ports == nil {
		return false
	}

	link := ClientCut
	if fault == faultDeafen {
		link = ClientDeaf
	}
	p.cutPorts = ports
	p.shop.links.SetClient(ports, link)
	return true
}

// udpPortsOf returns the IPv4 UDP ports of a process.
func udpPortsOf(pid int) (ports []int) {
	const localColumn, inodeColumn = 1, 9

	sockets := map[string]bool{}
	files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid)) // the pattern is valid
	for _, file := range files {
		target, _ := os.Readlink(file) // the file may have been closed
		sockets[target] = true
	}

	table, _ := os.ReadFile("/proc/net/udp") // without it, no cut ever happens, and the test fails
	for line := range strings.Lines(string(table)) {
		columns := strings.Fields(line)
		if len(columns) <= inodeColumn || !sockets["socket:["+columns[inodeColumn]+"]"] {
			continue
		}

		_, digits, _ := strings.Cut(columns[localColumn], ":")
		if port, err := strconv.ParseInt(digits, 16, 32); err == nil {
			ports = append(ports, int(port))
		}
	}
	return ports
}

// auditedCalls is the output of `bizra ledger audit --calls --json`.
type auditedCalls struct {
	Calls    []wire.Call
	Coverage callreport.Coverage
}

// audit asks the auditor's question.
func (s *payingShop) audit(source ...string) (report auditedCalls) {
	s.t.Helper()
	question := []string{
		"ledger", "audit", "--federation", s.region.Document, "--agent", "support-bot", "--effect", "money", "--json",
	}
	check.NoError(s.t, json.Unmarshal([]byte(s.region.MustBizra(append(question, source...)...)), &report))
	return report
}

// compare checks an auditor's report against the bank's list, and against the approver's signatures.
func (s *payingShop) compare(source string, report auditedCalls) {
	t := s.t
	if coverage := report.Coverage; !coverage.Complete || coverage.FirstEntry != 0 {
		t.Errorf("%s: the report does not cover everything: %q", source, coverage.Statement())
	}

	cleared := s.clearedCalls(source, report.Calls)
	approved, unreported := 0, 0
	for _, payment := range s.bank {
		call := cleared[payment.order]
		if call == nil {
			t.Errorf("%s: the report lacks the payment of order %s, or the order was paid twice", source, payment.order)
			continue
		}
		delete(cleared, payment.order)

		if err := s.checkRow(call, payment); err != nil {
			t.Errorf("%s: order %s: %v: %+v", source, payment.order, err, *call)
		}
		if call.Approver != "" {
			approved++
		}
		if call.Result != wire.ResultDone {
			unreported++
		}
	}

	for order, call := range cleared {
		if call.Result == wire.ResultDone {
			t.Errorf("%s: the report says that order %s was paid, but the bank does not", source, order)
		}
	}

	t.Logf("%s: %d rows; of the bank's payments, %d were approved and %d have no result; %d calls were cleared, "+
		"but never paid; %d gaps", source, len(report.Calls), approved, unreported, len(cleared), report.Coverage.GapCount)
	if approved < 20 || unreported < 10 || len(cleared) < 3 {
		t.Errorf("%s: too few approvals, or too few faults have left a trace", source)
	}
}

// clearedCalls returns the calls that may have run, by order. No order and no approval may have two.
func (s *payingShop) clearedCalls(source string, calls []wire.Call) map[string]*wire.Call {
	cleared := map[string]*wire.Call{}
	usedBy := map[int64]string{}
	for i := range calls {
		call := &calls[i]
		if call.Verdict != outcome.Allowed {
			continue
		}

		if other, isUsed := usedBy[call.Grant]; isUsed && call.Grant != 0 {
			s.t.Errorf("%s: calls %s and %s have used the approval in entry %d", source, other, call.ID, call.Grant)
		}
		usedBy[call.Grant] = call.ID

		var arguments refundOrder
		if err := json.Unmarshal([]byte(call.Arguments), &arguments); err != nil || cleared[arguments.Order] != nil {
			s.t.Errorf("%s: call %s has no arguments, or those of an earlier one: %q", source, call.ID, call.Arguments)
		}
		cleared[arguments.Order] = call
	}
	return cleared
}

// checkRow returns an error unless a row has the arguments, the approver and the policy of a payment.
func (s *payingShop) checkRow(call *wire.Call, payment bankPayment) error {
	isLarge := payment.amount > approvalAbove
	isApproved := call.Verdict == outcome.Allowed && call.ApprovedBy == "fay" && call.Grant != 0

	switch {
	case call.Arguments != fmt.Sprintf(`{"amount":%d,"order":%q}`, payment.amount, payment.order):
		return fmt.Errorf("the bank paid %d", payment.amount)
	case isLarge != isApproved || isLarge != (s.approvals[payment.order] == 1):
		return fmt.Errorf("the approver signed %d times", s.approvals[payment.order])
	case call.PolicyVersion < payment.policyMin || call.PolicyVersion > payment.policyMax || call.Policy == "":
		return fmt.Errorf("the policy had a version from %d to %d", payment.policyMin, payment.policyMax)
	case call.Result == wire.ResultBlocked || call.Result == wire.ResultRefused:
		return errors.New("the report says that it did not run")
	}
	return nil
}
