package models

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/bizra/bizra/internal/periodic"
)

// Kinds of servers that say more than their models' names.
const (
	llamaCpp = "llama.cpp"
	ollama   = "Ollama"
)

const (
	surveyTimeout  = 3 * time.Second
	surveyBytesMax = 4 << 20          // of one response
	modelsMax      = 1000             // of one backend
	busyFor        = 10 * time.Minute // Run watches a backend for this long after a request

	ollamaContextMin = 4096 // Ollama's smallest default; it reports the real size only while a model is loaded
)

// remoteMark marks a cloud model in the cache, so that the model stays in the pool while its backend is down. Valid
// names are ASCII.
const remoteMark = "↑"

// survey is what a backend said about itself. It does not change.
type survey struct {
	kind   string
	models map[string]servedModel // if the backend is down, only the names that it had before
	err    error
	at     time.Time
}

type servedModel struct {
	weights string // a digest, or a file of this machine
	context int64
	remote  bool // Ollama forwards its requests to another host
}

// interval returns the time between surveys of a busy backend. llama.cpp may be started again with other weights under
// the same name.
func (s *survey) interval() time.Duration {
	if s.kind == llamaCpp {
		return time.Second
	}
	return 15 * time.Second
}

// server has the latest survey of a backend.
type server struct {
	backend   Backend
	surveying sync.Mutex // held during a survey, so that concurrent requests share one
	latest    atomic.Pointer[survey]
	used      time.Time // guarded by Registry.mu
}

// currentSurvey returns a recent survey of a backend, or a new one if anew is set. The pool is never asked: the file
// lists its models.
func (r *Registry) currentSurvey(ctx context.Context, b Backend, anew bool) *survey {
	if b.Tier == Pool || b.Key == Passthrough {
		return &survey{}
	}

	r.mu.Lock()
	s := r.servers[b.Name]
	if s == nil || !s.backend.sharesSurveyWith(&b) {
		s = &server{backend: b}
		s.latest.Store(&survey{})
		r.servers[b.Name] = s
	}

	s.used = time.Now()
	r.mu.Unlock()
	periodic.Wake(r.used)
	last := s.latest.Load()

	// A server of this machine that is down refuses at once, so it can be asked each time. Another one costs a timeout.
	if last.err != nil {
		anew = b.Tier == Edge
	}
	if anew || time.Since(last.at) > 2*last.interval() {
		return r.renewSurvey(context.WithoutCancel(ctx), s, last) // other requests share the result
	}
	return last
}

// sharesSurveyWith reports whether the survey of one backend holds for the other.
func (b *Backend) sharesSurveyWith(other *Backend) bool {
	sameAdditions := maps.Equal(b.Headers, other.Headers) && maps.Equal(b.Query, other.Query)
	sameServer := b.URL == other.URL && b.APIAtRoot == other.APIAtRoot && b.Tier == other.Tier
	return sameServer && b.Key == other.Key && sameAdditions
}

// surveyAPI returns the API in whose form the backend is asked for its models.
func (b *Backend) surveyAPI() string {
	if slices.Equal(b.APIs, []string{apiMessages}) {
		return apiMessages
	}
	return "chat"
}

func (r *Registry) renewSurvey(ctx context.Context, s *server, last *survey) *survey {
	s.surveying.Lock()
	defer s.surveying.Unlock()
	if newer := s.latest.Load(); newer != last {
		return newer
	}
	next := r.surveyBackend(ctx, s.backend)
	s.latest.Store(next)
	return next
}

// Run keeps the surveys of busy backends recent and hashes weights, so that requests wait for neither. It returns when
// the context ends.
func (r *Registry) Run(ctx context.Context) {
	var running sync.WaitGroup
	defer r.transport.CloseIdleConnections()
	defer running.Wait()

	running.Go(func() { r.cache.run(ctx) })
	for periodic.Sleep(ctx, time.Second) == nil {
		if busy := r.renewDueSurveys(ctx, &running); busy {
			continue
		}

		select {
		case <-r.used:
		case <-ctx.Done():
		}
	}
}

// renewDueSurveys starts the surveys that are due, and reports whether any backend is busy.
func (r *Registry) renewDueSurveys(ctx context.Context, running *sync.WaitGroup) (busy bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for _, s := range r.servers {
		if time.Since(s.used) >= busyFor {
			continue
		}

		busy = true
		last := s.latest.Load()
		if time.Since(last.at) > last.interval()/2 && s.surveying.TryLock() {
			s.surveying.Unlock()
			running.Go(func() { r.renewSurvey(ctx, s, last) })
		}
	}

	return busy
}

// surveyBackend asks a backend for its models.
func (r *Registry) surveyBackend(ctx context.Context, backend Backend) *survey {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()

	found := &survey{models: map[string]servedModel{}}
	var list struct {
		Data []struct {
			ID      string
			OwnedBy string `json:"owned_by"`
		}
	}

	found.err = r.getJSON(ctx, backend, backend.Endpoint(backend.surveyAPI(), "/v1/models"), &list)
	if len(backend.Models) > 0 {
		found.err = ignoreMissing(found.err)
	}
	if errors.Is(found.err, errMissing) && backend.AssumesVersion(backend.surveyAPI()) {
		found.err = fmt.Errorf("%w; if its API is not under /v1, list it in models.yaml with `api_at_root: true`",
			found.err)
	}

	for _, m := range list.Data[:min(len(list.Data), modelsMax)] {
		if m.OwnedBy == "llamacpp" {
			found.kind = llamaCpp
		}
		if isValidName(m.ID) {
			found.models[m.ID] = servedModel{}
		}
	}

	root := backend.RootURL()
	if found.err == nil && backend.Tier != Pool && found.kind == llamaCpp {
		found.err = r.surveyLlamaCpp(ctx, backend, root, found)
	} else if found.err == nil && backend.Tier != Pool {
		found.err = r.surveyOllama(ctx, backend, root, found)
	}

	found.at = time.Now()
	r.cacheModels(backend, found)
	return found
}

// cacheModels caches the models of a survey, or fills a failed survey from the cache.
// The models of a backend that is down keep their place. Otherwise a pattern of the pool could get their prompts.
func (r *Registry) cacheModels(b Backend, s *survey) {
	if s.err != nil {
		s.kind = ""
		s.models = map[string]servedModel{}
		before, _ := r.cache.get(b.URL)
		for name := range strings.FieldsSeq(before) {
			name, remote := strings.CutSuffix(name, remoteMark)
			s.models[name] = servedModel{remote: remote}
		}
	} else if b.Tier != Pool {
		listed := slices.Sorted(maps.Keys(s.models))
		for i, name := range listed {
			if s.models[name].remote {
				listed[i] += remoteMark
			}
		}
		r.cache.put(b.URL, strings.Join(listed, " "))
	}
}

func (r *Registry) surveyLlamaCpp(ctx context.Context, b Backend, root string, s *survey) error {
	var props struct {
		Path     string `json:"model_path"`
		Settings struct {
			Context int64 `json:"n_ctx"`
		} `json:"default_generation_settings"`
	}

	err := r.getJSON(ctx, b, root+"/props", &props)
	if b.Tier != Edge || !filepath.IsAbs(props.Path) { // the file is on another machine, or in an unknown directory
		props.Path = ""
	}

	for name := range s.models {
		if len(s.models) == 1 { // as a router of several models, it reports on none of them
			s.models[name] = servedModel{weights: props.Path, context: min(max(props.Settings.Context, 0), tokensMax)}
		}
	}

	return ignoreMissing(err)
}

func (r *Registry) surveyOllama(ctx context.Context, b Backend, root string, s *survey) error {
	for _, path := range []string{"/api/tags", "/api/ps"} {
		var list struct {
			Models []struct {
				Name, Digest string
				Remote       string `json:"remote_host"`
				Context      int64  `json:"context_length"`
			}
		}

		if err := r.getJSON(ctx, b, root+path, &list); err != nil {
			return ignoreMissing(err)
		}

		for _, m := range list.Models {
			if was, ok := s.models[m.Name]; ok && isValidName("ollama:"+m.Digest) && m.Digest != "" {
				s.kind = ollama
				s.models[m.Name] = servedModel{
					"ollama:" + m.Digest, min(max(m.Context, 0), tokensMax), was.remote || m.Remote != "",
				}
			}
		}
	}
	return nil
}

// errMissing means that a server responds, but not on this path.
var errMissing = errors.New("the backend does not list its models: check the url, or add the models under `models`")

func ignoreMissing(err error) error {
	if errors.Is(err, errMissing) {
		return nil
	}
	return err
}

type statusError int

func (e statusError) Error() string {
	return fmt.Sprintf("the backend returned %d %s", int(e), http.StatusText(int(e)))
}

// isDown reports whether the survey has failed for another reason than a wrong URL or key.
func (s *survey) isDown() bool {
	if status, isStatus := errors.AsType[statusError](s.err); isStatus {
		return IsDownStatus(int(status))
	}

	return s.err != nil && !errors.Is(s.err, errMissing) && !errors.Is(s.err, fs.ErrNotExist) && IsOutage(s.err)
}

// IsOutage reports whether the cause of a connection's error is not a wrong host name, scheme or certificate.
func IsOutage(err error) bool {
	name, isLookup := errors.AsType[*net.DNSError](err)
	_, isPlainHTTP := errors.AsType[tls.RecordHeaderError](err)
	_, isUntrusted := errors.AsType[*tls.CertificateVerificationError](err)
	socket, isSocket := errors.AsType[*net.OpError](err)
	isRefusedByTLS := isSocket && socket.Op == "remote error" // crypto/tls has no exported type for a peer's alert
	isUnknown := isLookup && name.IsNotFound
	return !isUnknown && !isPlainHTTP && !isUntrusted && !isRefusedByTLS
}

func (r *Registry) getJSON(ctx context.Context, b Backend, address string, reply any) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return err
	}
	if b.surveyAPI() == apiMessages {
		request.Header.Set("Anthropic-Version", "2023-06-01")
	}

	response, err := b.PreparingTransport(b.surveyAPI(), r.transportTo(b)).RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()

	text, err := io.ReadAll(io.LimitReader(response.Body, surveyBytesMax))
	switch code := response.StatusCode; {
	case code == http.StatusNotFound, code == http.StatusMethodNotAllowed:
		return errMissing
	case code != http.StatusOK: // the body may quote the key
		return statusError(code)
	case err != nil:
		return err
	}

	if err := json.Unmarshal(text, reply); err != nil {
		return errMissing
	}
	return nil
}
