// Package kubernetes tests the Helm chart on a real Kubernetes cluster. Run it with make test-kubernetes.
//
// By default, it starts a cluster of one machine in private Linux namespaces, which needs root and cgroup v1. If
// KUBE_CONTEXT names a context, it uses that cluster instead, with the images in IMAGE and PREVIOUS_IMAGE. It never
// uses the current context. Each test creates a Kubernetes namespace, and reaches the pods only through kubectl.
package kubernetes
