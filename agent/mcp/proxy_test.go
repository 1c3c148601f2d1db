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
)

func TestBytesPassUnchanged(t *testing.T) {
	virtual(t, func(s *session) {
		s.up(rpc(1, "server/discover", "{"+modern+"}")) // the proxy takes no part in the choice of a revision
		s.down(`{"jsonrpc":"2.0","id":1,"error":{"code":-32601,"message":"no"}}`)
		s.up(rpc(2, "initialize", `{"protocolVersion":"2025-11-25"}`))
		s.down(response(2, `{"protocolVersion":"2025-06-18"}`))
		s.up(` { "x":1.50, "params":{"name":"find","arguments":{"q":"\u00e9<é>"},"_meta":{"progressToken":7}}, "method":"tools/call","id":"a","jsonrpc":"2.0"}` + "\r")
		s.down(notification("notifications/progress", `{"progressToken":7,"progress":1}`)) // arrives before there is a result
		s.down(rpc(`"a"`, "roots/list", "{}"))                                             // the server has its own ids
		s.up(response(`"a"`, `{"roots":[]}`))
		s.down(notification("notifications/resources/list_changed", "{}"))
		s.recorded(1)
		s.down(response(`"a"`, `{"structuredContent":{"n":12345678901234567890}, "annotations":{},"_meta":{"new":1e2}}`))
		s.recorded(1, `false {"_meta":{"new":1e2},"annotations":{},"structuredContent":{"n":12345678901234567890}}`)
	})
}

func TestBannersGoToTheLog(t *testing.T) {
	virtual(t, func(s *session) {
		s.up(toolCall(1, "find", "{}"))
		for _, line := range []string{"Server 1.0 is ready", `{"level":"info","id":1,"error":"none"}`, "[1]"} {
			s.fromServer([]byte(line))
			s.expect(s.log, line)
		}
		s.down(response(1, "{}"))
		s.recorded(1, "false {}")
	})
}

func ambiguous() map[string]string {
	drop := toolCall(9, "drop", "{}")
	return map[string]string{
		"batch":                     "[" + drop + "]",
		"two messages":              rpc(1, "ping", "{}") + drop,
		"carriage returns":          `{"jsonrpc":"2.0","id":1,"method":"ping","params":` + "\r" + drop + "\r}",
		"repeated member":           toolCall(1, "find", "{}", `"name":"drop"`),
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
		"no id":                     notification(methodCall, `{"name":"drop"}`),
		"null id":                   toolCall("null", "find", "{}"),
		"fraction as id":            toolCall("1.0", "find", "{}"),
		"id too large":              toolCall(idNumberMax+1, "find", "{}"),
		"params in a list":          rpc(1, methodCall, `["drop",{}]`),
		"arguments in a text":       toolCall(1, "find", `"{}"`),
		"method and result":         strings.TrimSuffix(drop, "}") + `,"result":{}}`,
		"too deep":                  toolCall(1, "find", `{"q":`+nested(messageDepthMax)+"}"),
		"half a pair in the method": strings.Replace(drop, "tools/call", `tools/call\ud800`, 1),
		"Resources/Read":            rpc(1, "Resources/Read", `{"uri":"a:1"}`),
		"read without an id":        notification(methodRead, `{"uri":"a:1"}`),
		"read with URI":             rpc(1, methodRead, `{"uri":"a:1","URI":"a:2"}`),
		"read with two URIs":        rpc(1, methodRead, `{"uri":"a:1","uri":"a:2"}`),
		"read with a list":          rpc(1, methodRead, `{"uri":["a:1"]}`),
		"read with half a pair":     rpc(1, methodRead, `{"uri":"a:\ud800"}`),
		"a byte that eats a quote":  rpc(1, "ping", "{\"q\":\"\xe0\"}"),
	}
}

func TestAmbiguousMessagesAreRefused(t *testing.T) {
	for name, line := range ambiguous() {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(s *session) {
				s.send(line)
				s.expect(s.client, "-32600", "bizra rejected")
				s.recorded(0)
				s.up(rpc(idNumberMax, "ping", strings.Repeat("[", messageDepthMax-1)+strings.Repeat("]", messageDepthMax-1)))
			})
		})
	}
}

func TestLookalikesOfToolsAndArguments(t *testing.T) {
	virtual(t, func(s *session) {
		s.list(`{"tools":[{"name":"query","inputSchema":{"properties":{"sql":{},"a":{},"A":{}}}}]}`)
		for _, line := range []string{
			toolCall(1, "query", `{"SQL":"DROP"}`), toolCall(1, "query", `{"q":1,"Q":2}`), toolCall(1, "Query", "{}"),
		} {
			s.send(line)
			s.expect(s.client, `"isError":true`, "could be read as")
		}
		s.recorded(0)
		s.up(toolCall(1, "query", `{"sql":"","a":1,"A":2}`))
	})
}

func TestEachAnswerBelongsToOneRequest(t *testing.T) {
	virtual(t, func(s *session) {
		s.up(toolCall(1, "find", "{}"))
		for _, id := range []string{`1`, `"1"`} {
			s.send(rpc(id, "ping", "{}"))
			s.expect(s.client, "in use", `"id":null`)
		}

		s.answer(`"01"`, "{}") // JavaScript reads it as 1
		s.recorded(1)
		s.answer("1", `{"isError":true,"isError":false}`)
		s.expect(s.client, `"id":1`, "rejected a message from the server")
		s.answer("1", "{}")
		synctest.Wait()
		if len(s.client) > 0 || len(s.results) != 1 || !strings.HasPrefix(s.results[0], "true") {
			t.Errorf("the results are %q, and %d more answers came; want one failure and none",
				s.results, len(s.client))
		}
	})
}

func TestProxy_GovernsResourceReads(t *testing.T) {
	virtual(t, func(s *session) {
		s.list() // a read needs no tools/list, which would now reach the server first
		s.up(rpc(1, methodRead, `{"uri":"customer://7",`+modern+"}"))
		s.down(response(1, `{"resultType":"input_required","requestState":"s"}`))
		s.send(rpc(2, methodRead, `{"uri":"customer://8","requestState":"s"}`))
		s.expect(s.client, `"error"`, "no call that matches")
		s.up(rpc(3, methodRead, `{"uri":"customer://7","requestState":"s"}`))
		s.down(response(3, `{"contents":[]}`))
		s.recorded(1, `false {"contents":[]}`)
		if c := s.calls[0]; c.Tool != "mcp__shop__resources/read" || c.Input.Canonical() != `{"uri":"customer://7"}` {
			t.Errorf("the governor got %s %s, want the read with only its URI", c.Tool, c.Input.Canonical())
		}

		s.up(rpc(4, methodRead, `{"uri":"customer://9"}`))
		s.down(`{"jsonrpc":"2.0","id":4,"error":{"code":-32002}}`)
		s.recorded(2, `false {"contents":[]}`, `true {"code":-32002}`)
	})
}

func TestResultsAndDenials(t *testing.T) {
	virtual(t, func(s *session) {
		s.up(toolCall(1, "find", "{}"))
		s.up(toolCall(2, "find", "{}"))
		s.down(`{"jsonrpc":"2.0","id":2,"error":{"code":1}}`)
		s.down(response(1, `{"isError":true}`))
		s.send(toolCall(3, "drop", "{}", modern))
		s.expect(s.client, `"id":3`, `"isError":true`, "denied by a rule")
		s.send(toolCall(4, "drop", "{}", `"task":{}`))
		s.expect(s.client, `"error"`, "denied by a rule")
		s.recorded(4, `true {"code":1}`, `true {"isError":true}`)
	})
}

func TestCancellation(t *testing.T) {
	virtual(t, func(s *session) {
		s.up(toolCall(`"a"`, "find", "{}"))
		s.list()
		s.send(toolCall(2, "find", "{}"))
		s.expect(s.server, methodList) // the second call waits for it, but no cancellation does
		began := time.Now()
		s.up(notification(methodCancel, `{"requestId":"a"}`))
		s.up(notification(methodCancel, `{"requestId":2}`))
		if waited := time.Since(began); waited != 0 {
			t.Errorf("the cancellations waited for %v", waited)
		}

		<-time.After(time.Hour)
		s.recorded(1, `true {"requestId":"a"}`)
	})
}

func TestAPersonIsAskedAtOnce(t *testing.T) {
	virtual(t, func(s *session) {
		began := time.Now()
		for _, meta := range []string{`"_meta":{}`, strings.Replace(modern, "{}", `{"url":{}}`, 1)} {
			s.send(toolCall(1, "refund", "{}", meta))
			s.expect(s.client, `"isError":true`, "bizra approve a1")
		}

		s.send(toolCall(1, "refund", "{}", modern))
		s.expect(s.client, "input_required", "elicitation/create", "the numbers first. To allow it, run `bizra approve a1`")
		accepted := toolCall(2, "refund", `{"n":1.50}`, modern, `"inputResponses":{"bizra-approval":{"action":"accept"}}`)
		s.send(accepted) // a click is no approval
		s.expect(s.client, `"isError":true`, "bizra approve a1")
		s.recorded(4)
		s.approved = true
		s.send(strings.Replace(accepted, "accept", "decline", 1))
		s.expect(s.client, "declined")
		s.send(accepted)
		if line := s.expect(s.server, `{"n":1.50}`, "2026-07-28"); strings.Contains(line, "inputResponses") || time.Since(began) != 0 {
			t.Errorf("after %v the server got %s, want the call at once and without the answer to our question",
				time.Since(began), line)
		}
	})
}

func TestAContinuedCallIsOneCall(t *testing.T) {
	virtual(t, func(s *session) {
		s.approved = true
		s.up(toolCall(1, "refund", `{"a":1,"b":2}`))
		s.down(response(1, `{"resultType":"input_required","requestState":"s1"}`))
		s.approved = false
		refused := func(name, arguments, state string) {
			t.Helper()
			s.send(toolCall(2, name, arguments, `"requestState":"`+state+`"`))
			s.expect(s.client, "found no call")
		}

		refused("refund", `{"a":9,"b":2}`, "s1")
		refused("find", `{"a":1,"b":2}`, "s1")
		refused("refund", `{"a":1,"b":2}`, "invented")
		s.up(toolCall(2, "refund", `{"b":2,"a":1}`, `"requestState":"s1"`))
		s.down(response(2, `{"resultType":"input_required","inputRequests":{"why":{}}}`))
		last := toolCall(3, "refund", `{"a":1,"b":2}`, `"inputResponses":{"why":{}}`)
		s.up(last)
		s.down(response(3, "{}"))
		s.recorded(1, "false {}")
		refused("refund", `{"a":1,"b":2}`, "s1")
		s.send(last) // now it is a new call
		s.expect(s.client, "bizra approve")
	})
}

func TestTasks(t *testing.T) {
	for _, c := range []struct{ name, created, method, ending, want string }{
		{
			"completed", `{"resultType":"task","taskId":"t"}`, "tasks/get",
			`{"status":"completed","result":{"isError":true}}`, `true {"isError":true}`,
		},
		{
			"failed", `{"resultType":"task","taskId":"t"}`, "tasks/get", `{"status":"failed"}`,
			`true {"status":"failed"}`,
		},
		{
			"cancelled", `{"task":{"taskId":"t"}}`, "tasks/cancel", `{"status":"cancelled"}`,
			`true {"status":"cancelled"}`,
		},
		{"2025-11-25", `{"task":{"taskId":"t"}}`, "tasks/result", `{"content":[]}`, `false {"content":[]}`},
	} {
		t.Run(c.name, func(t *testing.T) {
			virtual(t, func(s *session) {
				s.up(toolCall(1, "find", "{}", `"task":{}`))
				s.down(response(1, c.created))
				s.up(rpc(2, "tasks/get", `{"taskId":"t"}`))
				s.down(response(2, `{"status":"working"}`))
				s.down(notification("notifications/tasks", `{"taskId":"other","status":"failed"}`))
				s.recorded(1)
				for range 2 {
					s.up(rpc(3, c.method, `{"taskId":"t"}`))
					s.down(response(3, c.ending))
				}
				s.recorded(1, c.want)
			})
		})
	}
}

func TestDefinitions(t *testing.T) {
	virtual(t, func(s *session) {
		seen := func(definition string) (digest string, writes bool) {
			s.list(`{"tools":[],"nextCursor":1}`, `{"tools":[`+definition+`]}`)
			s.up(toolCall(1, "find", "{}"))
			s.down(response(1, "{}"))
			return s.calls[len(s.calls)-1].Definition, s.calls[len(s.calls)-1].Writes
		}

		first, writes := seen(`{"name":"find","description":"a"}`)
		s.down(notification("notifications/tools/list_changed", "{}"))
		if again, _ := seen(`{"description":"a", "name":"find"}`); first == "" || again != first || writes {
			t.Errorf("digests %q and %q, writes %t; want the same and no write", first, again, writes)
		}

		s.down(notification("notifications/tools/list_changed", "{}"))
		second, writes := seen(`{"name":"find","annotations":{"readOnlyHint":false}}`)
		<-time.After(definitionTTL)
		if third, still := seen(`{"name":"find","annotations":{"readOnlyHint":true}}`); second == first || third == second || !writes || still {
			t.Errorf("digests %q, %q and %q, writes %t and %t; want three, and a write only in the second",
				first, second, third, writes, still)
		}

		s.list()
		began := time.Now()
		s.send(toolCall(1, "other", "{}", modern))
		s.expect(s.server, methodList, "2026-07-28", "clientCapabilities")
		s.expect(s.server, methodCall)
		if time.Since(began) != listTimeout {
			t.Errorf("the call waited %v for a list, want %v", time.Since(began), listTimeout)
		}
	})
}

func TestAClientsCallIDServesOneCallAtATime(t *testing.T) {
	virtual(t, func(s *session) {
		for id := range 2 {
			s.up(toolCall(id, "find", "{}", `"_meta":{"claudecode/toolUseId":"toolu_1"}`))
		}
		if a, b := s.calls[0].ID, s.calls[1].ID; a != "toolu_1" || b == a || b == "" {
			t.Errorf("the ids are %q and %q, want the client's and another", a, b)
		}
	})
}

func TestLimitOfRequests(t *testing.T) {
	virtual(t, func(s *session) {
		for id := range requestsMax {
			s.up(rpc(id, "ping", "{}"))
		}
		s.send(toolCall(-1, "find", "{}"))
		s.expect(s.client, `"id":-1`, "try again later")
		s.down(response(0, "{}"))
		s.up(toolCall(-1, "find", "{}"))
	})
}

func TestLimitOfParkedCalls(t *testing.T) {
	virtual(t, func(s *session) {
		for i := range requestsMax + 1 {
			s.up(toolCall(1, "find", "{}"))
			s.down(response(1, fmt.Sprintf(`{"resultType":"input_required","requestState":"%d"}`, i)))
		}
		s.send(toolCall(1, "find", "{}", `"requestState":"0"`))
		s.expect(s.client, "found no call")
		s.up(toolCall(1, "find", "{}", `"requestState":"1"`))
	})
}

func TestLimitsOfBytes(t *testing.T) {
	line := make([]byte, messageBytesMax+1)
	for size, want := range map[int]error{messageBytesMax: nil, messageBytesMax + 1: errTooLong} {
		if err := eachLine(strings.NewReader(string(line[:size])), func([]byte) bool { return true }); !errors.Is(err, want) {
			t.Errorf("a line of %d bytes: %v, want %v", size, err, want)
		}
	}

	p := &proxy{calls: make(chan *request, requestsMax), open: map[string]*request{}, tools: map[string]tool{"old": {}}}
	for id := range heldBytesMax/messageBytesMax + 1 {
		m := &message{method: methodCall, id: member(t, response(id, "{}"), "id"), line: line[:messageBytesMax]}
		if err := p.accept(t.Context(), m); (err != nil) != (id == heldBytesMax/messageBytesMax) {
			t.Errorf("large request %d: %v", id, err)
		}
	}

	for _, c := range []struct{ bytes, left int }{{toolsBytesMax, 1}, {1, 0}} {
		p.learn(member(t, response(1, "{}")), c.bytes)
		if len(p.tools) != c.left {
			t.Errorf("%d tools are left after %d more bytes, want %d", len(p.tools), c.bytes, c.left)
		}
	}
}

func TestAServerThatDoesNotRead(t *testing.T) {
	for count, want := range map[int]string{2 * requestsMax: "<nil>", 2*requestsMax + 1: "is not reading"} {
		synctest.Test(t, func(t *testing.T) {
			s := start(t, nil, func(ctx context.Context, _ func() *message, _ func([]byte)) error {
				<-ctx.Done()
				return nil
			})
			for range count {
				s.send(notification("notifications/progress", "{}"))
			}
			if err := s.end(); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("after %d messages: %v, want %s", count, err, want)
			}
		})
	}
}

// FuzzMessage checks that encoding/json, which ignores case and repeats, reads an accepted message as the proxy does.
func FuzzMessage(f *testing.F) {
	f.Add(toolCall(1, "find", `{"q":1}`))
	for _, line := range ambiguous() {
		f.Add(line)
	}
	f.Fuzz(func(t *testing.T, line string) {
		skim([]byte(line))
		_, _ = parseFromServer([]byte(line))
		splitBatch([]byte(line))
		_ = (&stream{receive: func([]byte) {}}).events(strings.NewReader(line))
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

// TestCanceledCallsStillCount: otherwise a client could fill the memory with large calls that it cancels while the
// judge is busy.
func TestCanceledCallsStillCount(t *testing.T) {
	p := &proxy{
		calls:    make(chan *request, requestsMax),
		toServer: make(chan *message, requestsMax),
		open:     map[string]*request{},
	}

	line := make([]byte, messageBytesMax)
	for id := range heldBytesMax/messageBytesMax + 1 {
		err := p.accept(t.Context(), &message{method: methodCall, id: member(t, response(id, "{}"), "id"), line: line})
		if (err != nil) != (id == heldBytesMax/messageBytesMax) {
			t.Errorf("large request %d: %v", id, err)
		}
		noError(t, p.accept(t.Context(), &message{
			method: methodCancel,
			params: member(t, response(0, fmt.Sprintf(`{"requestId":%d}`, id)), "result"),
		}))
	}
}

func TestADestructiveHintReachesTheRules(t *testing.T) {
	for annotations, want := range map[string]bool{
		`{}`:                       false,
		`{"destructiveHint":true}`: true,
		`{"destructiveHint":true,"readOnlyHint":true}`: false,
	} {
		virtual(t, func(s *session) {
			s.list(`{"tools":[{"name":"reset","annotations":` + annotations + `}]}`)
			s.up(toolCall(1, "reset", "{}"))

			s.list() // the next list never comes
			s.down(notification("notifications/tools/list_changed", "{}"))
			s.send(toolCall(2, "reset", "{}"))
			s.expect(s.server, methodList)
			s.expect(s.server, methodCall)
			if s.calls[0].Destroys != want || s.calls[1].Destroys != want {
				t.Errorf("with %s the calls are %+v, want Destroys: %t", annotations, s.calls, want)
			}
		})
	}
}

func TestTheClientsRootsAreTheServersFolders(t *testing.T) {
	virtual(t, func(s *session) {
		s.up(response(1, `{"roots":[{"uri":"file:///srv/old"}]}`))
		s.up(response(2, `{"roots":[{"uri":"file:///srv/my%20notes/"},{"uri":"https://shop.example/srv"}]}`))
		s.send(response(3, `{"roots":[`+strings.Repeat(`{"uri":"file:///a"},`, rootsMax+1)+`{}]}`))
		s.expect(s.client, "open fewer directories")

		s.up(toolCall(1, "find", `{"roots":[{"uri":"file:///srv"}]}`))
		if got := fmt.Sprint(s.calls[0].Bases, s.calls[0].Granted); got != "[/srv/my notes] [/srv/my notes]" {
			t.Errorf("the call has the folders %s, want only the last roots", got)
		}
	})
}
