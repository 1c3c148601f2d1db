package otlp

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	collector "go.opentelemetry.io/proto/slim/otlp/collector/logs/v1"
	"google.golang.org/protobuf/proto"

	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/callindex"
)

const (
	requestTimeout   = 30 * time.Second
	retryAfterMax    = 10 * time.Minute
	responseBytesMax = 64 << 10
	mediaProtobuf    = "application/x-protobuf"
	logsPath         = "/v1/logs"
	tracesPath       = "/v1/traces"
)

// Receiver is the address for logs or traces.
type Receiver struct {
	// URL is like https://collector:4318. Without a path, /v1/logs or /v1/traces is added.
	URL     string `json:"url"`
	Headers string `json:"headers,omitempty"` // name=value,name=value with %-encoded values; may contain a token
	// WithoutCommands leaves out the text of calls, in which masking may have missed a secret.
	WithoutCommands bool `json:"without_commands,omitempty"`

	// These are the absolute paths of optional PEM files: the trusted roots, and the client's certificate and key.
	Certificate       string `json:"certificate,omitempty"`
	ClientCertificate string `json:"client_certificate,omitempty"`
	ClientKeyFile     string `json:"client_key_file,omitempty"`
}

// Kinds of data, as in the standard environment variables.
const (
	Logs   = "LOGS"
	Traces = "TRACES"
)

// ReceiverOf returns a receiver with this URL. If the URL is empty, it comes from the standard environment variables.
// Headers and certificates always come from there, so that no list of processes shows a token.
func ReceiverOf(kind, address string, getenv func(string) string) Receiver {
	const prefix = "OTEL_EXPORTER_OTLP_"
	setting := func(name string) string { return cmp.Or(getenv(prefix+kind+"_"+name), getenv(prefix+name)) }
	file := func(name string) (path string) {
		if path = setting(name); path != "" {
			path, _ = filepath.Abs(path) // the service has another working directory
		}
		return path
	}

	// The common endpoint may be meant for other programs, or for another kind of data.
	exporters := strings.Split(cmp.Or(getenv("OTEL_"+kind+"_EXPORTER"), "otlp"), ",")
	isWanted := slices.Contains(exporters, "otlp") && !strings.EqualFold(getenv("OTEL_SDK_DISABLED"), "true")
	common := ""
	base := getenv(prefix + "ENDPOINT")
	isHTTP := strings.HasPrefix(base, "http://") || strings.HasPrefix(base, "https://")
	if isWanted && isHTTP && setting("PROTOCOL") != "grpc" {
		common = strings.TrimSuffix(base, "/") + "/v1/" + strings.ToLower(kind)
	}

	return Receiver{
		URL:               cmp.Or(address, getenv(prefix+kind+"_ENDPOINT"), common),
		Headers:           setting("HEADERS"),
		Certificate:       file("CERTIFICATE"),
		ClientCertificate: file("CLIENT_CERTIFICATE"),
		ClientKeyFile:     file("CLIENT_KEY"),
	}
}

// loadTLS reads the receiver's certificates.
func (r Receiver) loadTLS() (*tls.Config, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if r.Certificate != "" {
		roots, err := os.ReadFile(r.Certificate)
		if config.RootCAs = x509.NewCertPool(); !config.RootCAs.AppendCertsFromPEM(roots) {
			err = cmp.Or(err, errors.New("not a PEM certificate"))
			return nil, fmt.Errorf("OTEL_EXPORTER_OTLP_CERTIFICATE: %w", err)
		}
	}

	if r.ClientCertificate != "" || r.ClientKeyFile != "" {
		pair, err := tls.LoadX509KeyPair(r.ClientCertificate, r.ClientKeyFile)
		if err != nil {
			return nil, fmt.Errorf("OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE and _CLIENT_KEY: %w", err)
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return config, nil
}

// Validate returns an error if the receiver is not valid.
func (r Receiver) Validate() error {
	_, err := newSender(r, logsPath, "")
	return err
}

// header parses the headers. Its errors contain no values, because one may be a token.
func (r Receiver) header() (http.Header, error) {
	h := http.Header{}
	for part := range strings.SplitSeq(r.Headers, ",") {
		if strings.TrimSpace(part) == "" {
			continue
		}
		name, text, found := strings.Cut(part, "=")
		value, err := url.PathUnescape(strings.TrimSpace(text))
		name = strings.TrimSpace(name)
		validName := name != "" && !strings.ContainsAny(name, " \t:")
		validValue := err == nil && !strings.ContainsAny(value, "\r\n\x00")
		if !found || !validName || !validValue {
			return nil, errors.New("invalid receiver headers (OTEL_EXPORTER_OTLP_HEADERS): must be " +
				"name=value,name=value with %-encoded values")
		}
		h.Add(name, value)
	}

	return h, nil
}

// errRefused indicates that the receiver refuses these records, and would refuse them again.
var errRefused = errors.New("the receiver rejected the records")

// errFault is [errRefused] for status 500, whose cause may be the records or a passing fault of the receiver.
var errFault = fmt.Errorf("%w, or failed", errRefused)

// busyError indicates that the receiver accepts nothing at the moment.
type busyError struct {
	retryAfter time.Duration // 0 if the receiver did not say
	error
}

type sender struct {
	client  *http.Client
	address string
	headers http.Header
}

// newSender returns a sender. path is used if the receiver's URL has none.
func newSender(r Receiver, path, version string) (*sender, error) {
	u, err := url.Parse(r.URL)
	if err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.Host == "" {
		return nil, errors.New("the receiver must be a URL such as https://collector:4318")
	}
	if u.Path == "" || u.Path == "/" {
		u.Path = path
	}

	headers, err := r.header()
	if err != nil {
		return nil, err
	}

	headers.Set("Content-Type", mediaProtobuf)
	headers.Set("Content-Encoding", "gzip")
	headers.Set("User-Agent", "bizra/"+version)
	transport := http.DefaultTransport.(*http.Transport).Clone() //nolint:errcheck // it always has this type
	transport.MaxIdleConns = 1
	if transport.TLSClientConfig, err = r.loadTLS(); err != nil {
		return nil, err
	}

	// A redirect could send a token to another host.
	noRedirect := func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return &sender{
		&http.Client{Transport: transport, Timeout: requestTimeout, CheckRedirect: noRedirect}, u.String(), headers,
	}, nil
}

// send sends one request and returns the response. The error matches errRefused, or is a [*busyError].
func (s *sender) send(ctx context.Context, m proto.Message) (response []byte, err error) {
	text, err := proto.Marshal(m)
	if err != nil {
		return nil, fmt.Errorf("encode the records: %w", err)
	}

	var body bytes.Buffer
	z := gzip.NewWriter(&body)
	_, _ = z.Write(text) // writing to a buffer never fails
	_ = z.Close()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, s.address, &body)
	if err != nil {
		return nil, err
	}

	req.Header = s.headers.Clone()
	resp, err := s.client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()

	response, err = io.ReadAll(io.LimitReader(resp.Body, responseBytesMax))
	if err != nil {
		return nil, fmt.Errorf("read the response from %s: %w", s.address, err)
	}
	if resp.StatusCode/100 == 2 {
		return response, nil
	}

	err = fmt.Errorf("%s returned %s: %.200q", s.address, resp.Status, response)
	switch resp.StatusCode {
	case http.StatusBadRequest, http.StatusRequestEntityTooLarge, http.StatusUnprocessableEntity:
		return nil, fmt.Errorf("%w: %w", errRefused, err)
	case http.StatusInternalServerError:
		return nil, fmt.Errorf("%w: %w", errFault, err)
	}
	// This includes a wrong token or path, which somebody will correct.
	return nil, &busyError{parseRetryAfter(resp.Header.Get("Retry-After"), time.Now()), err}
}

// send sends calls in one request. It returns nil if the receiver has accepted the request, even if it refused some of
// the records.
func (e *Exporter) send(ctx context.Context, calls []callindex.Unsent) error {
	response, err := e.to.send(ctx, e.buildRequest(calls))
	if err == nil {
		e.countAccepted(len(calls), response)
	}
	return err
}

// countAccepted counts the records of an accepted request. The receiver may have refused some of them.
func (e *Exporter) countAccepted(records int, response []byte) {
	var a collector.ExportLogsServiceResponse
	if err := proto.Unmarshal(response, &a); err != nil {
		a.Reset() // some receivers respond with plain text
	}
	refused := min(max(a.GetPartialSuccess().GetRejectedLogRecords(), 0), int64(records))
	e.refused.Add(float64(refused))
	e.sent.Add(float64(int64(records) - refused))
	if message := a.GetPartialSuccess().GetErrorMessage(); refused > 0 || message != "" {
		e.cfg.Log.Warn("the log receiver sent a warning", "refused", refused, "of", records, "message", message)
	}
}

// parseRetryAfter returns the wait that a Retry-After header asks for, up to retryAfterMax.
func parseRetryAfter(text string, now time.Time) time.Duration {
	return min(wire.RetryAfter(text, now), retryAfterMax)
}
