package kube

import (
	"errors"
	"net/http"
	"strings"
	"testing"
)

// A failure that passed for a missing Secret would bootstrap the region a second time.
func FuzzReadSecret(f *testing.F) {
	f.Add(http.StatusOK, `{"data":{"bootstrap-pod":"YQ=="}}`)
	f.Add(http.StatusForbidden, `{"message":"it does not exist"}`)

	f.Fuzz(func(t *testing.T, status int, body string) {
		_, err := readSecret(status, strings.NewReader(body))

		if errors.Is(err, errNotFound) != (status == http.StatusNotFound) {
			t.Errorf("status %d gave %v, want a missing Secret for 404 alone", status, err)
		}
		if err == nil && status != http.StatusOK && status != http.StatusCreated {
			t.Errorf("status %d gave no error", status)
		}
	})
}
