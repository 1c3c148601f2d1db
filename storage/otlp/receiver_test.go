package otlp

import (
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	logs "go.opentelemetry.io/proto/slim/otlp/logs/v1"

	"github.com/bizra/bizra/test/kit/check"
)

func TestReceiverOf(t *testing.T) {
	variables := map[string]string{
		"OTEL_EXPORTER_OTLP_LOGS_ENDPOINT": "https://a.example/otlp",
		"OTEL_EXPORTER_OTLP_HEADERS":       "authorization=Bearer%20s3cret, x-team = a",
	}
	r := ReceiverOf(Logs, "", func(name string) string { return variables[name] })
	s, err := newSender(r, logsPath, "test")
	if err != nil || s.address != "https://a.example/otlp" || s.headers.Get("Authorization") != "Bearer s3cret" || s.headers.Get("X-Team") != "a" {
		t.Errorf("the environment gives %+v, %v", s, err)
	}
	if r := ReceiverOf(Logs, "http://b.example:4318", func(name string) string { return variables[name] }); r.URL != "http://b.example:4318" || r.Headers == "" {
		t.Errorf("a URL with the environment gives %+v", r)
	}

	for _, bad := range []Receiver{
		{URL: "collector:4318"},
		{URL: "ftp://a"},
		{URL: ""},
		{URL: "http://a", Headers: "s3cret"},
		{URL: "http://a", Headers: "a=s3cret%0d%0ab: c"},
		{URL: "http://a", Headers: "a b=s3cret"},
	} {
		if err := bad.Validate(); err == nil || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%+v: error %v; want one without the token", bad, err)
		}
	}
}

func TestRetryAfterOf(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"":                              0,
		"7":                             7 * time.Second,
		"-7":                            0,
		"soon":                          0,
		"99999999":                      retryAfterMax,
		"Tue, 01 Dec 2026 12:00:30 GMT": 30 * time.Second,
	} {
		if got := parseRetryAfter(text, noon); got != want {
			t.Errorf("Retry-After %q: %v, want %v", text, got, want)
		}
	}
}

func TestReceiverOf_ReadsCommonEndpoint(t *testing.T) {
	for other, want := range map[string]string{
		"": "https://a.example/otlp/v1/logs",
		"OTEL_EXPORTER_OTLP_LOGS_ENDPOINT=https://b.example": "https://b.example",
		"OTEL_EXPORTER_OTLP_PROTOCOL=grpc":                   "",
		"OTEL_EXPORTER_OTLP_ENDPOINT=collector:4317":         "",
		"OTEL_LOGS_EXPORTER=none":                            "",
	} {
		name, value, _ := strings.Cut(other, "=")
		variables := map[string]string{"OTEL_EXPORTER_OTLP_ENDPOINT": "https://a.example/otlp/", name: value}
		check.Equal(t, ReceiverOf(Logs, "", func(name string) string { return variables[name] }).URL, want)
	}
}

func TestSender_TrustsConfiguredCertificate(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer server.Close()
	path := filepath.Join(t.TempDir(), "root.pem")
	check.NoError(t, os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600))

	for _, certificate := range []string{path, ""} {
		variables := map[string]string{"OTEL_EXPORTER_OTLP_CERTIFICATE": certificate}
		s := check.Must(newSender(ReceiverOf(Logs, server.URL, func(name string) string { return variables[name] }), logsPath, "test"))
		if _, err := s.send(t.Context(), &logs.LogsData{}); (err == nil) != (certificate != "") {
			t.Errorf("with the certificate %q, the error is %v", certificate, err)
		}
	}
}
