# Two replicas with leader election. See docs/concepts/controller.md.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: keel-controlplane
  namespace: keel-system
  labels:
    app.kubernetes.io/name: keel-controlplane
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: keel-controlplane
  template:
    metadata:
      labels:
        app.kubernetes.io/name: keel-controlplane
    spec:
      serviceAccountName: keel-controlplane
      automountServiceAccountToken: true
      enableServiceLinks: false
      nodeSelector:
        kubernetes.io/os: linux
      # The controller removes these taints, so it must run even if every node has one.
      tolerations:
        - key: keel.tlspu.io/not-ready
          operator: Exists
        - key: node.kubernetes.io/unschedulable
          operator: Exists
        # It must also be able to roll out the fix for a change that puts nodes under pressure.
        - key: node.kubernetes.io/disk-pressure
          operator: Exists
        - key: node.kubernetes.io/memory-pressure
          operator: Exists
        - key: node.kubernetes.io/pid-pressure
          operator: Exists
      # The kubelet neither evicts nor rejects a critical pod.
      priorityClassName: system-cluster-critical
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: keel-controlplane
      # The leader releases its Lease on shutdown.
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: keel
          image: keel:latest
          imagePullPolicy: IfNotPresent
          args: [controlplane, --backend=kubernetes, --require-agent-pods]
          ports:
            - name: metrics
              containerPort: 8080
            - name: health
              containerPort: 8081
          livenessProbe:
            httpGet:
              path: /healthz
              port: health
            periodSeconds: 20
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: health
            periodSeconds: 10
            timeoutSeconds: 5
          resources:
            requests:
              cpu: 20m
              memory: 64Mi
            limits:
              memory: 512Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          terminationMessagePolicy: FallbackToLogsOnError
