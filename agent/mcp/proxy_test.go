package mcp

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/test/kit/check"
)

func TestProxy_ForwardsBytesUnchanged(t *testing.T) {
	withVirtualSession(t, func(s *session) {
		s.mustReachServer(rpcRequest(1, "server/discover", "{"+modernMeta+"}")) // the proxy takes no part in the choice of a revision
		s.mustReachClient(`{"jsonrpc":"2.0","id":1,"error":{"code":-32601,"message":"no"}}`)
		s.mustReachServer(rpcRequest(2, "initialize", `{"protocolVersion":"2025-11-25"}`))
		s.mustReachClient(rpcResponse(2, `{"protocolVersion":"2025-06-18"}`))
		s.mustReachServer(` { "x":1.50, "params":{"name":"find","arguments":{"q":"\u00e9<é>"},"_meta":{"progressToken":7}}, "method":"tools/call","id":"a","jsonrpc":"2.0"}` + "\r")
		s.mustReachClient(rpcNotification("notifications/progress", `{"progressToken":7,"progress":1}`)) // arrives before there is a result
		s.mustReachClient(rpcRequest(`"a"`, "roots/list", "{}"))                                         // the server has its own ids
		s.mustReachServer(rpcResponse(`"a"`, `{"roots":[]}`))
		s.mustReachClient(rpcNotification("notifications/resources/list_changed", "{}"))
		s.expectRecorded(1)
		s.mustReachClient(rpcResponse(`"a"`, `{"structuredContent":{"n":12345678901234567890}, "annotations":{},"_meta":{"new":1e2}}`))
		s.expectRecorded(1, `false {"_meta":{"new":1e2},"annotations":{},"structuredContent":{"n":12345678901234567890}}`)
	})
}

func TestProxy_LogsNonProtocolOutput(t *testing.T) {
	withVirtualSession(t, func(s *session) {
		s.mustReachServer(toolCall(1, "find", "{}"))
		for _, line := range []string{"Server 1.0 is ready", `{"level":"info","id":1,"error":"none"}`, "[1]"} {
			s.fromServer([]byte(line))
			s.expect(s.log, line)
		}
		s.mustReachClient(rpcResponse(1, "{}"))
		s.expectRecorded(1, "false {}")
	})
}

func ambiguousMessages() map[string]string {
	drop := toolCall(9, "drop", "{}")
	return map[string]string{
		"batch":                     "[" + drop + "]",
		"two messages":              rpcRequest(1, "ping", "{}") + drop,
		"carriage returns":          `{"jsonrpc":"2.0","id":1,"method":"ping","params":` + "\r" + drop + "\r}",
		"repeated field":            toolCall(1, "find", "{}", `"name":"drop"`),
		"repeated and escaped":      toolCall(1, "find", `{"q":1,"\u0071":2}`),
		"Name":                      toolCall(1, "find", "{}", `"Name":"drop"`),
		"request_state":             toolCall(1, "find", "{}", `"request_state":"x"`),
		"long s":                    strings.TrimSuffix(toolCall(1, "find", "{}"), "}") + `,"paramſ":{"name":"drop"}}`,
		"dotless i":                 `{"jsonrpc":"2.0","ıd":1,"method":"ping"}`,
		"Method":                    strings.Replace(drop, "method", "Method", 1),
		"zero byte":                 strings.Replace(drop, "tools/call", `tools/call\u0000`, 1),
		"Tools/Call":                strings.Replace(drop, "tools/call", "Tools/Call", 1),
		"method in a list":          strings.Replace(drop, `"tools/call"`, `["tools/call"]`, 1),
		"invalid UTF-8":             toolCall(1, "find", "{\"q\":\"\xff\"}"),
		"lone surrogate":            toolCall(1, "find", `{"q":"\ud800"}`),
		"no id":                     rpcNotification(methodCall, `{"name":"drop"}`),
		"null id":                   toolCall("null", "find", "{}"),
		"fraction as id":            toolCall("1.0", "find", "{}"),
		"id too large":              toolCall(idNumberMax+1, "find", "{}"),
		"params in a list":          rpcRequest(1, methodCall, `["drop",{}]`),
		"arguments in a text":       toolCall(1, "find", `"{}"`),
		"method and result":         strings.TrimSuffix(drop, "}") + `,"result":{}}`,
		"too deep":                  toolCall(1, "find", `{"q":`+nestedArrays(messageDepthMax)+"}"),
		"half a pair in the method": strings.Replace(drop, "tools/call", `tools/call\ud800`, 1),
		"Resources/Read":            rpcRequest(1, "Resources/Read", `{"uri":"a:1"}`),
		"read without an id":        rpcNotification(methodRead, `{"uri":"a:1"}`),
		"read with URI":             rpcRequest(1, methodRead, `{"uri":"a:1","URI":"a:2"}`),
		"read with two URIs":        rpcRequest(1, methodRead, `{"uri":"a:1","uri":"a:2"}`),
		"read with a list":          rpcRequest(1, methodRead, `{"uri":["a:1"]}`),
		"read with half a pair":     rpcRequest(1, methodRead, `{"uri":"a:\ud800"}`),
		"a byte that eats a quote":  rpcRequest(1, "ping", "{\"q\":\"\xe0\"}"),
	}
}

func TestProxy_RejectsAmbiguousMessages(t *testing.T) {
	for name, line := range ambiguousMessages() {
		t.Run(name, func(t *testing.T) {
			withVirtualSession(t, func(s *session) {
				s.send(line)
				s.expect(s.client, "-32600", "bizra rejected")
				s.expectRecorded(0)
				s.mustReachServer(rpcRequest(idNumberMax, "ping", strings.Repeat("[", messageDepthMax-1)+strings.Repeat("]", messageDepthMax-1)))
			})
		})
	}
}

func TestProxy_MatchesEachResponseToOneRequest(t *testing.T) {
	withVirtualSession(t, func(s *session) {
		s.mustReachServer(toolCall(1, "find", "{}"))
		for _, id := range []string{`1`, `"1"`} {
			s.send(rpcRequest(id, "ping", "{}"))
			s.expect(s.client, "in use", `"id":null`)
		}

		s.respond(`"01"`, "{}") // JavaScript reads it as 1
		s.expectRecorded(1)
		s.respond("1", `{"isError":true,"isError":false}`)
		s.expect(s.client, `"id":1`, "rejected a message from the server")
		s.respond("1", "{}")
		synctest.Wait()
		if len(s.client) > 0 || len(s.results) != 1 || !strings.HasPrefix(s.results[0], "true") {
			t.Errorf("the results are %q, and %d more answers came; want one failure and none",
				s.results, len(s.client))
		}
	})
}

func TestProxy_ForwardsCancellationImmediately(t *testing.T) {
	withVirtualSession(t, func(s *session) {
		s.mustReachServer(toolCall(`"a"`, "find", "{}"))
		s.setToolPages()
		s.send(toolCall(2, "find", "{}"))
		s.expect(s.server, methodList) // the second call waits for it, but no cancellation does
		began := time.Now()
		s.mustReachServer(rpcNotification(methodCancel, `{"requestId":"a"}`))
		s.mustReachServer(rpcNotification(methodCancel, `{"requestId":2}`))
		if waited := time.Since(began); waited != 0 {
			t.Errorf("the cancellations waited for %v", waited)
		}

		<-time.After(time.Hour)
		s.expectRecorded(1, "interrupted")
	})
}

func TestProxy_RecordsOnlyResultAfterCancellation(t *testing.T) {
	withVirtualSession(t, func(s *session) {
		for id := range 2 {
			s.mustReachServer(toolCall(id, "ship", "{}"))
			s.mustReachServer(rpcNotification(methodCancel, fmt.Sprintf(`{"requestId":%d}`, id)))
		}

		// Servers on the Python SDK confirm a cancellation with an error.
		s.fromServer([]byte(`{"jsonrpc":"2.0","id":0,"error":{"code":0,"message":"Request cancelled"}}`))
		s.mustReachClient(rpcResponse(1, `{"content":[]}`))
		s.expectRecorded(2, "interrupted", "interrupted", `false {"content":[]}`)
	})
}

func TestProxy_LimitsInFlightRequests(t *testing.T) {
	withVirtualSession(t, func(s *session) {
		for id := range requestsMax {
			s.mustReachServer(rpcRequest(id, "ping", "{}"))
		}
		s.send(toolCall(-1, "find", "{}"))
		s.expect(s.client, `"id":-1`, "try again later")
		s.mustReachClient(rpcResponse(0, "{}"))
		s.mustReachServer(toolCall(-1, "find", "{}"))
	})
}

func TestProxy_LimitsBufferedBytes(t *testing.T) {
	line := make([]byte, messageBytesMax+1)
	for size, want := range map[int]error{messageBytesMax: nil, messageBytesMax + 1: errTooLong} {
		if err := forEachLine(strings.NewReader(string(line[:size])), func([]byte) bool { return true }); !errors.Is(err, want) {
			t.Errorf("a line of %d bytes: %v, want %v", size, err, want)
		}
	}

	p := &proxy{calls: make(chan *request, requestsMax), open: map[string]*request{}, tools: map[string]tool{"old": {}}}
	for id := range heldBytesMax/messageBytesMax + 1 {
		m := &message{method: methodCall, id: fieldAt(t, rpcResponse(id, "{}"), "id"), line: line[:messageBytesMax]}
		if err := p.queueClientMessage(t.Context(), m); (err != nil) != (id == heldBytesMax/messageBytesMax) {
			t.Errorf("large request %d: %v", id, err)
		}
	}

	for _, c := range []struct{ bytes, left int }{{toolsBytesMax, 1}, {1, 0}} {
		p.storeToolsPage(fieldAt(t, rpcResponse(1, "{}")), c.bytes)
		if len(p.tools) != c.left {
			t.Errorf("%d tools are left after %d more bytes, want %d", len(p.tools), c.bytes, c.left)
		}
	}
}

func TestProxy_FailsIfServerDoesNotRead(t *testing.T) {
	for count, want := range map[int]string{2 * requestsMax: "<nil>", 2*requestsMax + 1: "is not reading"} {
		synctest.Test(t, func(t *testing.T) {
			s := startProxy(t, func(ctx context.Context, _ func() *message, _ func([]byte)) error {
				<-ctx.Done()
				return nil
			})
			for range count {
				s.send(rpcNotification("notifications/progress", "{}"))
			}
			if err := s.stop(); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("after %d messages: %v, want %s", count, err, want)
			}
		})
	}
}

// FuzzMessage checks that encoding/json, which ignores case and repeats, reads an accepted message as the proxy does.
func FuzzMessage(f *testing.F) {
	f.Add(toolCall(1, "find", `{"q":1}`))
	for _, line := range ambiguousMessages() {
		f.Add(line)
	}
	f.Fuzz(func(t *testing.T, line string) {
		parseLeniently([]byte(line))
		_, _ = parseFromServer([]byte(line))
		splitBatch([]byte(line))
		_ = (&stream{receive: func([]byte) {}}).readEvents(strings.NewReader(line))
		m, err := parseFromClient([]byte(line))
		if err != nil {
			return
		}

		var other struct {
			Method string
			Params struct{ Name string }
		}
		_ = json.Unmarshal([]byte(line), &other) // params may be a list
		if other.Method != m.method || m.method == methodCall && other.Params.Name != m.params.At("name").String() {
			t.Errorf("%q is also read as %+v", line, other)
		}
	})
}

// TestProxy_CanceledCallsCountTowardByteLimit: otherwise a client could fill the memory with large calls that it
// cancels while the governor is busy.
func TestProxy_CanceledCallsCountTowardByteLimit(t *testing.T) {
	p := &proxy{
		calls:    make(chan *request, requestsMax),
		toServer: make(chan *message, requestsMax),
		open:     map[string]*request{},
	}

	line := make([]byte, messageBytesMax)
	for id := range heldBytesMax/messageBytesMax + 1 {
		err := p.queueClientMessage(t.Context(), &message{method: methodCall, id: fieldAt(t, rpcResponse(id, "{}"), "id"), line: line})
		if (err != nil) != (id == heldBytesMax/messageBytesMax) {
			t.Errorf("large request %d: %v", id, err)
		}
		noError(t, p.queueClientMessage(t.Context(), &message{
			method: methodCancel,
			params: fieldAt(t, rpcResponse(0, fmt.Sprintf(`{"requestId":%d}`, id)), "result"),
		}))
	}
}

func TestProxy_GrantsClientRoots(t *testing.T) {
	withVirtualSession(t, func(s *session) {
		s.mustReachServer(rpcResponse(1, `{"roots":[{"uri":"file:///srv/old"}]}`))
		s.mustReachServer(rpcResponse(2, `{"roots":[{"uri":"file:///srv/my%20notes/"},{"uri":"https://shop.example/srv"}]}`))
		s.send(rpcResponse(3, `{"roots":[`+strings.Repeat(`{"uri":"file:///a"},`, rootsMax+1)+`{}]}`))
		s.expect(s.client, "open fewer directories")

		s.mustReachServer(toolCall(1, "find", `{"roots":[{"uri":"file:///srv"}]}`))
		if got := fmt.Sprint(s.calls[0].Bases, s.calls[0].Granted); got != "[/srv/my notes] [/srv/my notes]" {
			t.Errorf("the call has the folders %s, want only the last roots", got)
		}
	})
}

func TestRun_ReportsBrokenInput(t *testing.T) {
	withVirtualSession(t, func(s *session) {
		broken := errors.New("broken pipe")
		s.in.CloseWithError(broken)
		check.ErrorIs(s.T, <-s.ended, broken)
	})
}
