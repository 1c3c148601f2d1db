package services

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.opentelemetry.io/collector/component/componenttest"
	"go.opentelemetry.io/collector/consumer/consumertest"
	"go.opentelemetry.io/collector/pdata/ptrace"
	"go.opentelemetry.io/collector/receiver/otlpreceiver"
	"go.opentelemetry.io/collector/receiver/receivertest"
)

const (
	traceID    = "4bf92f3577b34da6a3ce929d0e0e4736"
	clientSpan = "00f067aa0ba902b7"
)

// startReceiver starts the receiver of a collector.
func startReceiver(t *testing.T) (address string, received *consumertest.TracesSink) {
	t.Helper()
	address, received = freeAddress(t), new(consumertest.TracesSink)
	factory := otlpreceiver.NewFactory()
	cfg := factory.CreateDefaultConfig().(*otlpreceiver.Config)
	cfg.Protocols.HTTP.GetOrInsertDefault().ServerConfig.NetAddr.Endpoint = address
	r, err := factory.CreateTraces(t.Context(), receivertest.NewNopSettings(factory.Type()), cfg, received)
	if err == nil {
		err = r.Start(t.Context(), componenttest.NewNopHost())
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := r.Shutdown(t.Context()); err != nil {
			t.Error(err)
		}
	})

	return address, received
}

// step is a span as the test compares it.
type step struct {
	node, name string
	span       ptrace.Span
}

func stepsOf(received *consumertest.TracesSink) (steps []step) {
	for _, all := range received.AllTraces() {
		for _, resource := range all.ResourceSpans().All() {
			node, _ := resource.Resource().Attributes().Get("service.instance.id")
			for _, scope := range resource.ScopeSpans().All() {
				for _, span := range scope.Spans().All() {
					steps = append(steps, step{node.AsString(), span.Name(), span})
				}
			}
		}
	}
	return steps
}

// TestTracing_FollowsProofToCertificate follows a proof from a client through a follower and the leader to its
// certificate.
func TestTracing_FollowsProofToCertificate(t *testing.T) {
	address, received := startReceiver(t)
	r := newRegion(t, 3)
	for i := range 3 {
		r.start(i, "127.0.0.1:0", "--otlp-traces", "http://"+address)
	}
	r.awaitReady()
	key, payload := filepath.Join(r.dir, "agent.key"), filepath.Join(r.dir, "open.json")
	r.run("keygen", "--out", key)
	if err := os.WriteFile(payload, []byte(`{"action":"session.open","data":{"session":"traced"}}`), 0o600); err != nil {
		t.Fatal(err)
	}
	proof := r.run("submit", "--node", r.nodes[0], "--key", key, "--sign-only", payload)
	follower := ""
	for i, node := range r.nodes {
		if !strings.Contains(r.run("status", "--node", node, "--json"), `"state":"leader"`) {
			follower = r.nodes[i]
		}
	}
	send := func(body, parent string) {
		t.Helper()
		req, err := http.NewRequest(http.MethodPost, follower+"/v1/proofs", strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}

		req.Header.Set("Traceparent", parent)
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}

		_ = res.Body.Close()
		if res.StatusCode != http.StatusOK {
			t.Fatalf("the proof is answered %s", res.Status)
		}
	}
	send(proof, "00-"+traceID+"-"+clientSpan+"-01")
	send(proof, "00-"+strings.Repeat("1", 32)+"-"+clientSpan+"-00") // this client does not record the trace

	want := []string{
		"POST /v1/proofs", "forward", "verify", "wait for a log entry", "commit", "apply", "seal", "certify",
	}
	var steps []step
	eventually(t, "all steps have arrived", func() bool {
		steps = stepsOf(received)
		return len(steps) >= len(want)
	})
	byName := map[string]step{}
	for _, s := range steps {
		if s.span.TraceID().String() != traceID {
			t.Errorf("%s belongs to trace %s", s.name, s.span.TraceID())
		}
		if s.span.EndTimestamp() < s.span.StartTimestamp() || s.span.Status().Code() == ptrace.StatusCodeError {
			t.Errorf("%s: %v to %v, %s",
				s.name, s.span.StartTimestamp(), s.span.EndTimestamp(), s.span.Status().Message())
		}
		byName[s.name] = s
	}
	for _, name := range want {
		if _, ok := byName[name]; !ok {
			t.Errorf("no step %q in %d", name, len(steps))
		}
	}
	root, forward := byName["POST /v1/proofs"], byName["forward"]
	if root.span.ParentSpanID().String() != clientSpan || root.span.Kind() != ptrace.SpanKindServer {
		t.Errorf("the request is a part of %s, and a %s", root.span.ParentSpanID(), root.span.Kind())
	}
	for name, s := range byName {
		parent, node := root, root.node
		if slices.Contains([]string{"verify", "wait for a log entry", "commit", "apply"}, name) {
			parent, node = forward, byName["commit"].node
			if node == root.node {
				t.Errorf("%s happened on %s, which did not lead", name, node)
			}
		}
		if name != root.name && (s.span.ParentSpanID() != parent.span.SpanID() || s.node != node) {
			t.Errorf("%s on %s is a part of %s, want %s on %s", name, s.node, s.span.ParentSpanID(), parent.name, node)
		}
	}
}
