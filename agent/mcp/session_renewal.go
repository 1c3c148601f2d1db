package mcp

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"

	"github.com/bizra/bizra/pci"
)

// A remote server may forget a session at any time, and a client must then initialize a new one. The proxy's client
// uses standard input and output, and knows nothing of sessions. So the proxy repeats how the client began.

// Limits of the subscriptions and settings that a new session gets again. The oldest make room.
const (
	settingsMax     = 1000
	settingBytesMax = 16 << 10
)

var errSessionEnded = errors.New("the server ended the session")

// noteSetup keeps a message of the client if a new session needs it.
func (s *remote) noteSetup(msg *message) {
	s.mu.Lock()
	defer s.mu.Unlock()

	switch msg.method {
	case methodInitialize:
		s.greeting = msg.params
		s.settings = nil
	case "logging/setLevel", "resources/subscribe", "resources/unsubscribe":
		// A level has no URI, so it replaces the level before it.
		s.settings = slices.DeleteFunc(s.settings, func(old *message) bool {
			return old.params.At("uri") == msg.params.At("uri")
		})
		if msg.method != "resources/unsubscribe" && len(msg.line) <= settingBytesMax {
			s.settings = append(s.settings, msg)
		}
		s.settings = slices.Delete(s.settings, 0, max(0, len(s.settings)-settingsMax))
	}
}

// hasEnded reports whether the server refuses a ping in a session too. A tool that has run may fail with the same
// status or words, as for a browser's session, and must not run again.
func (s *remote) hasEnded(ctx context.Context, session, revision string) bool {
	ctx, cancel := context.WithTimeout(ctx, notifyTimeout)
	defer cancel()

	empty, _ := pci.FromGo(map[string]any{}) // it is valid
	_, _, err := s.resendRequest(ctx, session, &message{method: "ping", params: empty, negotiated: revision})
	return errors.Is(err, errSessionEnded)
}

// renewSession replaces a session that has ended, unless another request has done so. After an error, the next request
// tries again.
func (s *remote) renewSession(ctx context.Context, ended, revision string) error {
	within, cancel := context.WithTimeout(ctx, notifyTimeout)
	defer cancel()

	s.renewing.Lock()
	defer s.renewing.Unlock()
	if s.newStream().session != ended {
		return nil
	}

	s.mu.Lock()
	greeting := s.greeting
	settings := slices.Clone(s.settings)
	s.mu.Unlock()

	welcome, session, err := s.resendRequest(within, "", &message{method: methodInitialize, params: greeting})
	if err != nil {
		return err
	}
	if now := welcome.At("protocolVersion").String(); now != revision {
		return fmt.Errorf("the server now uses protocol revision %.20q: restart the server from your MCP client", now)
	}

	ready := &message{line: encode(object{"method": methodInitialized}), negotiated: revision}
	if err := s.post(within, ready, &stream{session: session, receive: s.receive}); err != nil {
		return err
	}
	for _, setting := range settings {
		// The server may refuse a subscription, as it may have the first time.
		_, _, _ = s.resendRequest(within, session, setting)
	}

	s.session.Store(session)
	s.listen(ctx, revision)

	// The server may have been replaced by a newer one.
	for _, list := range []string{"tools", "prompts", "resources"} {
		if welcome.At("capabilities", list, "listChanged").Bool() {
			s.receive(encode(object{"method": "notifications/" + list + "/list_changed"}))
		}
	}
	return nil
}

// resendRequest repeats a request under an id of the proxy's own. It returns the result, and the session that it
// belongs to.
func (s *remote) resendRequest(ctx context.Context, session string, original *message) (pci.Value, string, error) {
	id := "bizra-" + rand.Text()
	own, err := parse(encode(object{"id": id, "method": original.method, "params": original.params}))
	if err != nil {
		return pci.Value{}, "", err
	}

	ctx, markDone := context.WithCancel(ctx)
	defer markDone()
	own.negotiated = original.negotiated

	var reply pci.Value
	from := &stream{session: session, receive: func(line []byte) {
		if msg, err := parseFromServer(line); err == nil && msg.id == own.id {
			reply = msg.all
			markDone()
		} else {
			s.receive(line)
		}
	}}

	err = s.post(ctx, own, from)
	switch {
	case hasField(reply, "result"):
		return reply.At("result"), from.session, nil
	case hasField(reply, "error"):
		err = fmt.Errorf("the server responded with %.200q", reply.At("error", "message").String())
	}
	return pci.Value{}, "", cmp.Or(err, errNoResponse)
}
