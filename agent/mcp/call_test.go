package mcp

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestCall_RejectsLookalikeNames(t *testing.T) {
	withVirtualSession(t, func(s *session) {
		s.setToolPages(`{"tools":[{"name":"query","inputSchema":{"properties":{"sql":{},"a":{},"A":{}}}}]}`)
		for _, line := range []string{
			toolCall(1, "query", `{"SQL":"DROP"}`), toolCall(1, "query", `{"q":1,"Q":2}`), toolCall(1, "Query", "{}"),
		} {
			s.send(line)
			s.expect(s.client, `"isError":true`, "could be read as")
		}
		s.expectRecorded(0)
		s.mustReachServer(toolCall(1, "query", `{"sql":"","a":1,"A":2}`))
	})
}

func TestCall_GovernsResourceReads(t *testing.T) {
	withVirtualSession(t, func(s *session) {
		s.setToolPages() // a read needs no tools/list, which would now reach the server first
		s.mustReachServer(rpcRequest(1, methodRead, `{"uri":"customer://7",`+modernMeta+"}"))
		s.mustReachClient(rpcResponse(1, `{"resultType":"input_required","requestState":"s"}`))
		s.send(rpcRequest(2, methodRead, `{"uri":"customer://8","requestState":"s"}`))
		s.expect(s.client, `"error"`, "no call that matches")
		s.mustReachServer(rpcRequest(3, methodRead, `{"uri":"customer://7","requestState":"s"}`))
		s.mustReachClient(rpcResponse(3, `{"contents":[]}`))
		s.expectRecorded(1, `false {"contents":[]}`)
		if c := s.calls[0]; c.Tool != "mcp__shop__resources/read" || c.Input.Canonical() != `{"uri":"customer://7"}` {
			t.Errorf("the governor got %s %s, want the read with only its URI", c.Tool, c.Input.Canonical())
		}

		s.mustReachServer(rpcRequest(4, methodRead, `{"uri":"customer://9"}`))
		s.mustReachClient(`{"jsonrpc":"2.0","id":4,"error":{"code":-32002}}`)
		s.expectRecorded(2, `false {"contents":[]}`, `true {"code":-32002}`)
	})
}

func TestCall_RecordsFailuresAndReturnsDenials(t *testing.T) {
	withVirtualSession(t, func(s *session) {
		s.mustReachServer(toolCall(1, "find", "{}"))
		s.mustReachServer(toolCall(2, "find", "{}"))
		s.mustReachClient(`{"jsonrpc":"2.0","id":2,"error":{"code":1}}`)
		s.mustReachClient(rpcResponse(1, `{"isError":true}`))
		s.send(toolCall(3, "drop", "{}", modernMeta))
		s.expect(s.client, `"id":3`, `"isError":true`, "denied by a rule")
		s.send(toolCall(4, "drop", "{}", `"task":{}`))
		s.expect(s.client, `"error"`, "denied by a rule")
		s.expectRecorded(4, `true {"code":1}`, `true {"isError":true}`)
	})
}

func TestCall_RequestsApprovalWithoutBlocking(t *testing.T) {
	withVirtualSession(t, func(s *session) {
		began := time.Now()
		for _, meta := range []string{`"_meta":{}`, strings.Replace(modernMeta, "{}", `{"url":{}}`, 1)} {
			s.send(toolCall(1, "refund", "{}", meta))
			s.expect(s.client, `"isError":true`, "bizra approve a1")
		}

		s.send(toolCall(1, "refund", "{}", modernMeta))
		s.expect(s.client, "input_required", "elicitation/create", "the numbers first. To allow it, run `bizra approve a1`")
		accepted := toolCall(2, "refund", `{"n":1.50}`, modernMeta, `"inputResponses":{"bizra-approval":{"action":"accept"}}`)
		s.send(accepted) // a click is no approval
		s.expect(s.client, `"isError":true`, "bizra approve a1")
		s.expectRecorded(4)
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

func TestCall_ContinuationIsEvaluatedOnce(t *testing.T) {
	withVirtualSession(t, func(s *session) {
		s.approved = true
		s.mustReachServer(toolCall(1, "refund", `{"a":1,"b":2}`))
		s.mustReachClient(rpcResponse(1, `{"resultType":"input_required","requestState":"s1"}`))
		s.approved = false
		refused := func(name, arguments, state string) {
			t.Helper()
			s.send(toolCall(2, name, arguments, `"requestState":"`+state+`"`))
			s.expect(s.client, "found no call")
		}

		refused("refund", `{"a":9,"b":2}`, "s1")
		refused("find", `{"a":1,"b":2}`, "s1")
		refused("refund", `{"a":1,"b":2}`, "invented")
		s.mustReachServer(toolCall(2, "refund", `{"b":2,"a":1}`, `"requestState":"s1"`))
		s.mustReachClient(rpcResponse(2, `{"resultType":"input_required","inputRequests":{"why":{}}}`))
		last := toolCall(3, "refund", `{"a":1,"b":2}`, `"inputResponses":{"why":{}}`)
		s.mustReachServer(last)
		s.mustReachClient(rpcResponse(3, "{}"))
		s.expectRecorded(1, "false {}")
		refused("refund", `{"a":1,"b":2}`, "s1")
		s.send(last) // now it is a new call
		s.expect(s.client, "bizra approve")
	})
}

func TestCall_RecordsTaskResultOnce(t *testing.T) {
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
			"interrupted",
		},
		{"2025-11-25", `{"task":{"taskId":"t"}}`, "tasks/result", `{"content":[]}`, `false {"content":[]}`},
	} {
		t.Run(c.name, func(t *testing.T) {
			withVirtualSession(t, func(s *session) {
				s.mustReachServer(toolCall(1, "find", "{}", `"task":{}`))
				s.mustReachClient(rpcResponse(1, c.created))
				s.mustReachServer(rpcRequest(2, "tasks/get", `{"taskId":"t"}`))
				s.mustReachClient(rpcResponse(2, `{"status":"working"}`))
				s.mustReachClient(rpcNotification("notifications/tasks", `{"taskId":"other","status":"failed"}`))
				s.expectRecorded(1)
				for range 2 {
					s.mustReachServer(rpcRequest(3, c.method, `{"taskId":"t"}`))
					s.mustReachClient(rpcResponse(3, c.ending))
				}
				s.expectRecorded(1, c.want)
			})
		})
	}
}

func TestCall_TracksToolDefinitions(t *testing.T) {
	withVirtualSession(t, func(s *session) {
		seen := func(definition string) (digest string, writes bool) {
			s.setToolPages(`{"tools":[],"nextCursor":1}`, `{"tools":[`+definition+`]}`)
			s.mustReachServer(toolCall(1, "find", "{}"))
			s.mustReachClient(rpcResponse(1, "{}"))
			return s.calls[len(s.calls)-1].Definition, s.calls[len(s.calls)-1].Writes
		}

		first, writes := seen(`{"name":"find","description":"a"}`)
		s.mustReachClient(rpcNotification("notifications/tools/list_changed", "{}"))
		if again, _ := seen(`{"description":"a", "name":"find"}`); first == "" || again != first || writes {
			t.Errorf("digests %q and %q, writes %t; want the same and no write", first, again, writes)
		}

		s.mustReachClient(rpcNotification("notifications/tools/list_changed", "{}"))
		second, writes := seen(`{"name":"find","annotations":{"readOnlyHint":false}}`)
		<-time.After(definitionTTL)
		if third, still := seen(`{"name":"find","annotations":{"readOnlyHint":true}}`); second == first || third == second || !writes || still {
			t.Errorf("digests %q, %q and %q, writes %t and %t; want three, and a write only in the second",
				first, second, third, writes, still)
		}

		s.setToolPages()
		began := time.Now()
		s.send(toolCall(1, "other", "{}", modernMeta))
		s.expect(s.server, methodList, "2026-07-28", "clientCapabilities")
		s.expect(s.server, methodCall)
		if time.Since(began) != listTimeout {
			t.Errorf("the call waited %v for a list, want %v", time.Since(began), listTimeout)
		}
	})
}

func TestCall_ReplacesCallIDInUse(t *testing.T) {
	withVirtualSession(t, func(s *session) {
		for id := range 2 {
			s.mustReachServer(toolCall(id, "find", "{}", `"_meta":{"claudecode/toolUseId":"toolu_1"}`))
		}
		if a, b := s.calls[0].ID, s.calls[1].ID; a != "toolu_1" || b == a || b == "" {
			t.Errorf("the ids are %q and %q, want the client's and another", a, b)
		}
	})
}

func TestCall_EvictsOldestParkedCall(t *testing.T) {
	withVirtualSession(t, func(s *session) {
		for i := range requestsMax + 1 {
			s.mustReachServer(toolCall(1, "find", "{}"))
			s.mustReachClient(rpcResponse(1, fmt.Sprintf(`{"resultType":"input_required","requestState":"%d"}`, i)))
		}
		s.send(toolCall(1, "find", "{}", `"requestState":"0"`))
		s.expect(s.client, "found no call")
		s.mustReachServer(toolCall(1, "find", "{}", `"requestState":"1"`))
	})
}

func TestCall_PassesDestructiveHintToGovernor(t *testing.T) {
	for annotations, want := range map[string]bool{
		`{}`:                       false,
		`{"destructiveHint":true}`: true,
		`{"destructiveHint":true,"readOnlyHint":true}`: false,
	} {
		withVirtualSession(t, func(s *session) {
			s.setToolPages(`{"tools":[{"name":"reset","annotations":` + annotations + `}]}`)
			s.mustReachServer(toolCall(1, "reset", "{}"))

			s.setToolPages() // the next list never comes
			s.mustReachClient(rpcNotification("notifications/tools/list_changed", "{}"))
			s.send(toolCall(2, "reset", "{}"))
			s.expect(s.server, methodList)
			s.expect(s.server, methodCall)
			if s.calls[0].Destroys != want || s.calls[1].Destroys != want {
				t.Errorf("with %s the calls are %+v, want Destroys: %t", annotations, s.calls, want)
			}
		})
	}
}

func TestProxy_EvaluatesMissingArgumentsAsEmptyObject(t *testing.T) {
	withVirtualSession(t, func(s *session) {
		s.send(rpcRequest(1, methodCall, `{"name":"drop"}`))
		s.expect(s.client, "denied by a rule")
		if got := s.calls[0].Input.Canonical(); got != "{}" {
			s.Errorf("the rules saw %s, want {}", got)
		}
	})
}
