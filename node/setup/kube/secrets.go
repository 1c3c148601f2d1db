// Package kube bootstraps a region in Kubernetes for the Helm chart.
//
// It automates `bizra node --init`, `bizra login` and `bizra invite`, exchanging the codes through Secrets. [Pod]
// creates a voter's data directory, and [Setup] acts as the first operator; both can be safely interrupted. Node and
// region keys are never stored in Secrets, and a release bootstraps only once, so losing volumes never starts a second
// history. The package is not a controller: after bootstrap, only operators modify the region.
package kube

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"time"
)

// The Secrets of a release. Their names begin with the release's name and a hyphen.
const (
	secretOperator    = "operator"    // the first operator's keys and context, until they are taken offline
	secretInvitations = "invitations" // invitation codes, by the name of a voter's pod or the keys below
	secretRegion      = "region"      // what the chart's other pods need
)

// Keys in these Secrets.
const (
	keyOperator     = "operator.key"
	keySeed         = "seed"          // of the operator's keys; see [setup.FirstKeys]
	keyLogin        = "login"         // the invitation code with which a person takes these over
	keyRecovery     = "recovery.key"  // a copy, under a name that the chart knows
	keyBootstrapPod = "bootstrap-pod" // names the pod that may wait for a first login; it goes after that login
	keyFirstLogin   = "first-login"   // that pod's invitation code
	keyReadReplicas = "read-replicas"
	keyDocument     = "federation.json" // marks the region as bootstrapped
	keyComplete     = "complete"        // marks the setup as finished
	keyTestAgent    = "test-agent"
)

const (
	accountDir       = "/var/run/secrets/kubernetes.io/serviceaccount/"
	requestTimeout   = 30 * time.Second
	responseBytesMax = 4 << 20 // a Secret has at most 1 MiB, before base64
	pollInterval     = time.Second
)

var errNotFound = errors.New("not found")

// Data is the content of a Secret.
type Data map[string][]byte

// Secrets are those of one release.
type Secrets interface {
	// Get returns no data and no error if the Secret does not exist.
	Get(ctx context.Context, name string) (Data, error)
	// Add creates the Secret if needed, and adds keys. If one of them has another value, it fails and changes nothing.
	Add(ctx context.Context, name string, data Data) error
	// Change sets keys of an existing Secret, and removes those whose value is nil.
	Change(ctx context.Context, name string, data Data) error
}

// Cluster implements [Secrets] with the API server.
type Cluster struct {
	client  *http.Client
	url     string // of the namespace's Secrets
	release string
}

// InCluster returns the Secrets of a release in this pod's namespace. It fails outside a pod with a service account.
func InCluster(release string) (*Cluster, error) {
	namespace, namespaceErr := os.ReadFile(accountDir + "namespace")
	authority, authorityErr := os.ReadFile(accountDir + "ca.crt")
	if err := errors.Join(namespaceErr, authorityErr); err != nil {
		return nil, fmt.Errorf("this command can only run in a pod of the Helm chart: %w", err)
	}

	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority)
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}}
	server := net.JoinHostPort(os.Getenv("KUBERNETES_SERVICE_HOST"), os.Getenv("KUBERNETES_SERVICE_PORT"))

	return &Cluster{
		client:  &http.Client{Transport: transport, Timeout: requestTimeout},
		url:     "https://" + server + "/api/v1/namespaces/" + string(namespace) + "/secrets/",
		release: release,
	}, nil
}

// Get implements [Secrets].
func (c *Cluster) Get(ctx context.Context, name string) (Data, error) {
	data, err := c.call(ctx, http.MethodGet, name, "", nil)
	if errors.Is(err, errNotFound) {
		return Data{}, nil
	}
	return data, err
}

// Add implements [Secrets]. It uses server-side apply, because a Role cannot limit a POST to some names.
func (c *Cluster) Add(ctx context.Context, name string, data Data) error {
	labels := map[string]string{"app.kubernetes.io/instance": c.release}
	body, _ := json.Marshal(map[string]any{ // it has only strings and bytes
		"apiVersion": "v1",
		"kind":       "Secret",
		"metadata":   map[string]any{"name": c.release + "-" + name, "labels": labels},
		"data":       data,
	})

	// A new manager owns no key, so the server lets it overwrite none.
	path := name + "?fieldManager=bizra-" + rand.Text()
	_, err := c.call(ctx, http.MethodPatch, path, "application/apply-patch+yaml", body)
	return err
}

// Change implements [Secrets].
func (c *Cluster) Change(ctx context.Context, name string, data Data) error {
	body, _ := json.Marshal(map[string]Data{"data": data}) // it has only strings and bytes
	_, err := c.call(ctx, http.MethodPatch, name, "application/merge-patch+json", body)
	return err
}

func (c *Cluster) call(ctx context.Context, method, path, media string, body []byte) (Data, error) {
	// The kubelet replaces the token, and a pod may wait for days.
	token, err := os.ReadFile(accountDir + "token")
	if err != nil {
		return nil, err
	}

	path = c.release + "-" + path
	req, err := http.NewRequestWithContext(ctx, method, c.url+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(token)))
	req.Header.Set("Content-Type", media)

	res, err := c.client.Do(req)
	if err != nil {
		return nil, fmt.Errorf("connect to the Kubernetes API server: %w", err)
	}
	defer res.Body.Close()

	data, err := readSecret(res.StatusCode, res.Body)
	if err != nil {
		return nil, fmt.Errorf("%s Secret %s: %w", method, path, err)
	}
	return data, nil
}

// readSecret decodes a response of the API server.
func readSecret(status int, body io.Reader) (Data, error) {
	var response struct {
		Data    Data   `json:"data"`
		Message string `json:"message"`
	}
	err := json.NewDecoder(io.LimitReader(body, responseBytesMax)).Decode(&response)

	switch status {
	case http.StatusOK, http.StatusCreated:
		return response.Data, err
	case http.StatusNotFound:
		return nil, errNotFound
	default:
		return nil, fmt.Errorf("%d %s: %s", status, http.StatusText(status), response.Message)
	}
}
