package record

import (
	"fmt"
	"testing"

	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/test/kit/check"
)

func TestResult_FailsOnlyOnErrorOfTool(t *testing.T) {
	for output, want := range map[string]string{
		`"ValueError: no such order"`:                               store.ResultFailed,
		`"Exit code 1\ncurl: Connection closed"`:                    store.ResultFailed,
		`{"code":-32602,"message":"Invalid timeout"}`:               store.ResultFailed,
		`{"isError":true,"content":[{"text":"declined"}]}`:          store.ResultFailed,
		`"ReadTimeout: timed out"`:                                  "",
		`"APIConnectionError: Connection error."`:                   "",
		`"TypeError: fetch failed"`:                                 "",
		`"AbortError: This operation was aborted"`:                  "",
		`"MCP error -32001: Request timed out"`:                     "",
		`"Exit code 143\nCommand timed out after 2m 0s"`:            "",
		`{"code":-32603,"message":"bizra mcp: failed to connect"}`:  "",
		`{"isError":true,"content":[{"text":"Request timed out"}]}`: "",
	} {
		if got := (Result{Failed: true, Output: []byte(output)}).name(); got != want {
			t.Errorf("the error %s gives the result %q, want %q", output, got, want)
		}
	}
}

func TestFinish_LateResultCompletesInterruptedCall(t *testing.T) {
	r, call := newRecorder(t), refundCall(hookEvent)
	check.NoError(t, r.StoreToolCall(t.Context(), allowedAttempt(r, call), effect.Allow, ""))

	finish := func(result Result) (results []string) {
		check.Must(r.Finish(t.Context(), call, result, nil))
		for line, err := range r.home.Store.Records() {
			check.NoError(t, err)
			results = append(results, line.Result)
		}
		return results
	}

	check.Equal(t, finish(Result{Failed: true, Interrupted: true}), []string{""})
	check.Equal(t, finish(Result{}), []string{store.ResultDone})
}

func TestFinish_WarnsOfRepeatedTimeouts(t *testing.T) {
	r, warning := newRecorder(t), ""
	for i := 0; i < 10 && warning == ""; i++ {
		call := refundCall(hookEvent)
		call.ID = fmt.Sprint(i)
		check.NoError(t, r.StoreToolCall(t.Context(), allowedAttempt(r, call), effect.Allow, ""))
		warning = check.Must(r.Finish(t.Context(), call, Result{Failed: true, Output: []byte(`"Request timed out"`)}, nil))
	}
	if warning == "" {
		t.Error("ten equal timeouts cause no warning")
	}
}
