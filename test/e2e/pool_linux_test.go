package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/pool/receipt"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/sdk/wire"
)

// newPoolUser creates a user and joins the region with it.
func newPoolUser(t *testing.T, r *Region, name string) *user {
	t.Helper()
	u := newUser(t)
	u.mustRun("up", "--yes", "--team", inviteWorkstation(r, r.Voters[0], name, "--owner", name+"-team"))
	return u
}

func (u *user) writeBackends(text string) {
	u.t.Helper()
	if err := os.WriteFile(filepath.Join(u.home, ".bizra", "models.yaml"), []byte(text), 0o600); err != nil {
		u.t.Fatal(err)
	}
}

func chatRequest(prompt string) string {
	return `{"model":"m","stream":true,"messages":[{"role":"user","content":"` + prompt + `"}]}`
}

// usePeer adds what `bizra models share` prints to the user's backends. It returns a function that asks the model
// through the gateway.
func (u *user) usePeer(printed string) (ask func(prompt string) *http.Response) {
	u.t.Helper()
	l, err := new(net.ListenConfig).Listen(u.t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		u.t.Fatal(err)
	}

	_, port, _ := net.SplitHostPort(l.Addr().String())
	u.writeBackends("port: " + port + "\n" + printed)
	_ = l.Close()
	var gateway struct{ Token, URL string }
	if err := json.Unmarshal([]byte(u.mustRun("access", "token", "--role", "models", "--name", "planner", "--json")), &gateway); err != nil {
		u.t.Fatal(err)
	}

	return func(prompt string) *http.Response {
		u.t.Helper()
		ctx, cancel := context.WithTimeout(u.t.Context(), Patience)
		u.t.Cleanup(cancel)
		r, _ := http.NewRequestWithContext(ctx, http.MethodPost, gateway.URL+"/v1/chat/completions", strings.NewReader(chatRequest(prompt)))
		r.Header.Set("Authorization", "Bearer "+gateway.Token)
		answer, err := http.DefaultClient.Do(r)
		if err != nil {
			u.t.Fatal(err)
		}
		return answer
	}
}

func TestGateway_IssuesNoTokenIfPortIsTaken(t *testing.T) {
	t.Parallel()
	u, other := newUser(t), httptest.NewServer(nil)
	defer other.Close()

	u.up()
	u.writeBackends("port: " + other.URL[strings.LastIndex(other.URL, ":")+1:])
	if stdout, stderr, code := u.run("access", "token", "--role", "models", "--name", "planner"); code != 1 || stdout != "" || !strings.Contains(stderr, "is using the port") {
		t.Errorf("bizra access token exits with %d, and prints %q and %q; want no variables that lead to that program",
			code, stdout, stderr)
	}
	if list := u.mustRun("access", "list", "--role", "models"); strings.Contains(list, "planner") {
		t.Errorf("the token stays:\n%s", list)
	}
}

// TestPool_UsesPeerModel lets one workstation use the model of another, by following what the commands and the refusals
// say.
func TestPool_UsesPeerModel(t *testing.T) {
	t.Parallel()
	r := Bootstrap(t, Options{
		Voters:     1,
		Federation: []string{"--market-supply", "1000", "--market-resource", "inference=4@1"},
	})
	voter, release := r.Voters[0], make(chan struct{})
	model := fakeModel{weights: filepath.Join(t.TempDir(), "m.gguf"), release: release}
	if err := os.WriteFile(model.weights, []byte("GGUF"), 0o600); err != nil {
		t.Fatal(err)
	}
	provider, consumer := newPoolUser(t, r, "bob"), newPoolUser(t, r, "ada")
	provider.expectOutput(0, "^added here$", "models", "add", model.start(t, 0), "--name", "here", "--yes")
	provider.expectOutput(0, `^edge +here +up +m +131072 +0/0 +sha256:b83633aa7853$`, "models", "list")
	printed := ""
	out := provider.start("models", "share", "m", "--listen", "/ip4/127.0.0.1/tcp/0",
		"--pay-to", "bob-team", "--credits-per-million", "2,80")
	for !strings.Contains(printed, "weights:") {
		line, err := out.ReadString('\n')
		printed += line
		if err != nil {
			t.Fatalf("bizra models share ends with %v after\n%s", err, printed)
		}
	}
	ask := consumer.usePeer(printed)
	expect := func(answer *http.Response, status int, want string) (body, proof string) {
		t.Helper()
		defer answer.Body.Close()
		text, err := io.ReadAll(answer.Body)
		if err != nil || answer.StatusCode != status || !strings.Contains(string(text), want) {
			t.Fatalf("the answer is %d %s (%v), want %d with %q", answer.StatusCode, text, err, status, want)
		}
		return string(text), answer.Header.Get("Bizra-Proof")
	}

	refusal, _ := expect(ask("hello"), http.StatusPaymentRequired, "no inference license")
	command := func(name string) []string {
		return strings.Fields(strings.Replace(regexp.MustCompile("market "+name+"[^`]*").FindString(refusal), "FILE", r.Operator, 1))
	}
	r.MustBizra(append(command("pay"), "--yes", "--node", voter.Ready.HTTP)...)
	consumer.mustRun(command("buy")...)

	const prompt = "hold on, what is the capital of France?"
	first := ask(prompt)
	expect(ask("hello"), http.StatusTooManyRequests, "all license units")
	close(release)
	answer, proof := expect(first, http.StatusOK, "Paris")
	_, long := expect(ask(strings.Repeat("long ", 20_000)), http.StatusOK, "Paris")
	if kept, _ := filepath.Glob(filepath.Join(consumer.home, ".bizra", "receipts", "*.json")); len(kept) != 1 {
		t.Errorf("the files with long receipts are %v, want one", kept)
	}
	call := consumer.awaitModelResponse(proof)
	checkDigestsOpen(t, consumer, proof, map[string]string{"request.json": chatRequest(prompt), "response.txt": answer})
	consumer.expectOutput(0, `^pool +bob +up +m `, "models", "list")
	consumer.expectOutput(0, `^price +bob: 2/80 credits .* to bob-team; at most 10 per day$`, "models", "list")

	provider.expectOutput(0, `^ada-team +2 +1 +0.000804$`, "models", "earnings")
	if payee, err := voter.Client().Holder(t.Context(), "bob-team"); err != nil || payee.Balance != 1_000_000 {
		t.Errorf("the payee's account is %+v (%v), want one credit", payee, err)
	}

	// The caller has no login and no token.
	checkAudits(t, consumer, model, proof)
	consumer.expectOutput(0, "(long ){2}", "models", "audit", long, "--print")
	checkReceiptIsErasable(t, r, consumer, call, prompt)
	consumer.expectOutput(1, "receipt was erased", "models", "audit", proof)

	r.MustBizra("access", "revoke", "ada.planner", "--yes", "--operator-key", r.Operator, "--node", voter.Ready.HTTP)
	expect(ask("hello"), http.StatusForbidden, "revoked")
}

// awaitModelResponse returns a call of a model, once the region has the proof of its answer.
func (u *user) awaitModelResponse(proof string) *wire.Call {
	u.t.Helper()
	var call wire.Call
	Await(u.t, "wait until the region has the answer", func(context.Context) error {
		out := u.mustRun("log", "show", proof, "--json")
		if err := json.Unmarshal([]byte(out), &call); err != nil || call.ResponseDigest == "" {
			return fmt.Errorf("the call is %s", out)
		}
		return nil
	})
	return &call
}

// checkDigestsOpen runs the commands that `bizra log show` suggests for a model's call, with the right files and with
// changed ones.
func checkDigestsOpen(t *testing.T, u *user, proof string, files map[string]string) {
	t.Helper()
	shown := u.mustRun("log", "show", proof)
	for name, right := range files {
		args := strings.Fields(regexp.MustCompile(`log show \w+ --match ` + name).FindString(shown))
		if len(args) == 0 {
			t.Fatalf("there is no command for %s in\n%s", name, shown)
		}

		for _, text := range []string{right, strings.NewReplacer("France", "Spain", "Paris", "Madrid").Replace(right)} {
			c := u.command(t.Context(), u.program, append(args[:len(args)-1], "-")...)
			c.Stdin = strings.NewReader(text)
			if out, err := c.CombinedOutput(); (err == nil) != (text == right) {
				t.Errorf("bizra %v with %.200q: %v, %s; want that only the right text passes", args, text, err, out)
			}
		}
	}
}

// checkReceiptIsErasable finds a call's receipt in the region and erases it. The call's bundle has only the digest, and
// stays valid.
func checkReceiptIsErasable(t *testing.T, r *Region, u *user, call *wire.Call, prompt string) {
	t.Helper()
	region := r.Voters[0].Client()
	attachments, err := region.Attachments(t.Context(), call.ResponseDigest, "")
	if err != nil || len(attachments) != 1 || receipt.Digest([]byte(attachments[0].Text)) != call.Response.Receipt {
		t.Fatalf("the region has the attachments %v (%v), want the receipt %s", attachments, err, call.Response.Receipt)
	}
	if signed, err := receipt.Parse([]byte(attachments[0].Text)); err != nil || signed.Consumer != "ada.planner" || !strings.Contains(signed.Request, prompt) {
		t.Fatalf("the receipt is %+v (%v)", signed, err)
	}

	digest, _ := attachments[0].Digest()
	r.MustBizra("ledger", "erase", "--yes", fmt.Sprintf("%x", digest.SHA256), "--operator-key", r.Operator, "--node", r.Voters[0].Ready.HTTP)
	Await(t, "wait until the receipt is erased", func(ctx context.Context) error {
		if left, _ := region.Attachments(ctx, call.ResponseDigest, ""); len(left) > 0 {
			return fmt.Errorf("the region has %v", left)
		}
		return nil
	})

	bundle := filepath.Join(u.home, "answer.json")
	u.mustRun("bundle", "--call", call.ID, "--wait", "attested", "--out", bundle)
	u.mustRun("verify", bundle, "--federation", r.Document)
	text, _ := os.ReadFile(bundle) // ParseBundle refuses an empty text
	b, err := certificate.ParseBundle(text)
	if err != nil {
		t.Fatal(err)
	}
	if entry := string(b.Entry.Data); !strings.Contains(entry, call.Response.Receipt) || strings.Contains(entry, prompt) {
		t.Errorf("the entry must have the receipt's digest and not the prompt: %s", entry)
	}
}
