---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    controller-gen.kubebuilder.io/version: v0.23.0
    helm.sh/resource-policy: keep
  name: kataconfigs.keel.tlspu.io
spec:
  group: keel.tlspu.io
  names:
    categories:
    - keel
    kind: KataConfig
    listKind: KataConfigList
    plural: kataconfigs
    shortNames:
    - kc
    singular: kataconfig
  scope: Cluster
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.source.name
      name: Source
      type: string
    - jsonPath: .status.counts.matched
      name: Matched
      type: integer
    - jsonPath: .status.counts.ready
      name: Ready
      type: integer
    - jsonPath: .status.counts.failed
      name: Failed
      type: integer
    - jsonPath: .status.counts.pending
      name: Pending
      type: integer
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: |-
          KataConfig delivers the content of a ConfigMap or Secret to the selected nodes, as
          a containerd drop-in for Kata Containers.
        properties:
          apiVersion:
            description: |-
              APIVersion defines the versioned schema of this representation of an object.
              Servers should convert recognized schemas to the latest internal value, and
              may reject unrecognized values.
              More info: https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#resources
            type: string
          kind:
            description: |-
              Kind is a string value representing the REST resource this object represents.
              Servers may infer this from the endpoint the client submits requests to.
              Cannot be updated.
              In CamelCase.
              More info: https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#types-kinds
            type: string
          metadata:
            type: object
          spec:
            description: Spec defines the content to deliver and the nodes to deliver
              it to.
            properties:
              nodeSelector:
                description: |-
                  NodeSelector selects nodes by their labels. An empty selector is rejected, because it would restart the service
                  on every node. To select every node on purpose, write matchLabels: {kubernetes.io/os: linux}.
                properties:
                  matchExpressions:
                    description: matchExpressions is a list of label selector requirements.
                      The requirements are ANDed.
                    items:
                      description: |-
                        A label selector requirement is a selector that contains values, a key, and an operator that
                        relates the key and values.
                      properties:
                        key:
                          description: key is the label key that the selector applies
                            to.
                          type: string
                        operator:
                          description: |-
                            operator represents a key's relationship to a set of values.
                            Valid operators are In, NotIn, Exists and DoesNotExist.
                          type: string
                        values:
                          description: |-
                            values is an array of string values. If the operator is In or NotIn,
                            the values array must be non-empty. If the operator is Exists or DoesNotExist,
                            the values array must be empty. This array is replaced during a strategic
                            merge patch.
                          items:
                            type: string
                          type: array
                          x-kubernetes-list-type: atomic
                      required:
                      - key
                      - operator
                      type: object
                    type: array
                    x-kubernetes-list-type: atomic
                  matchLabels:
                    additionalProperties:
                      type: string
                    description: |-
                      matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels
                      map is equivalent to an element of matchExpressions, whose key field is "key", the
                      operator is "In", and the values array contains only "value". The requirements are ANDed.
                    type: object
                type: object
                x-kubernetes-map-type: atomic
                x-kubernetes-validations:
                - message: 'names no label; for every node write matchLabels: {kubernetes.io/os:
                    linux}'
                  rule: has(self.matchLabels) && size(self.matchLabels) > 0 || has(self.matchExpressions)
                    && size(self.matchExpressions) > 0
                - message: operator must be In or NotIn with values, or Exists or
                    DoesNotExist without
                  rule: '!has(self.matchExpressions) || self.matchExpressions.all(e,
                    e.operator in [''In'', ''NotIn''] ? has(e.values) && size(e.values)
                    > 0 : e.operator in [''Exists'', ''DoesNotExist''] && !has(e.values))'
                - message: 'uses the label 5spot.finos.org/kata-config, which the
                    delivery sets and removes: select nodes by another label'
                  rule: '!(has(self.matchLabels) && ''5spot.finos.org/kata-config''
                    in self.matchLabels) && !(has(self.matchExpressions) && self.matchExpressions.exists(e,
                    e.key == ''5spot.finos.org/kata-config''))'
              restartService:
                default: k0sworker.service
                description: |-
                  RestartService is the systemd service to restart after a change. Nodes that run the
                  control plane of k0s need k0scontroller.service.
                maxLength: 255
                pattern: ^[A-Za-z0-9._][A-Za-z0-9._-]*(@[A-Za-z0-9@._-]+)?\.service$
                type: string
              rollout:
                description: |-
                  Rollout delivers new content to the nodes in waves. A node that becomes unhealthy with the new content rolls it
                  back. Without this field, all nodes restart their service at the same time.
                properties:
                  disruption:
                    description: |-
                      Disruption is None (the default) to leave pods running, Drain to cordon and drain each node before its update, or
                      Reboot to also reboot the node if the update changes anything or requests a reboot.
                    enum:
                    - None
                    - Drain
                    - Reboot
                    type: string
                  healthChecks:
                    description: |-
                      HealthChecks are shell commands that run on the host during an update, in addition to the built-in checks. Each
                      command must exit with 0 within 10 seconds. A check that already fails before the update is reported and skipped.
                      A command that the host lacks is not skipped, and must pass after the update.
                    items:
                      maxLength: 4096
                      minLength: 1
                      type: string
                    maxItems: 16
                    type: array
                    x-kubernetes-list-type: atomic
                  maxFailed:
                    description: MaxFailed is how many nodes may fail without halting
                      the rollout. Defaults to 0.
                    format: int64
                    maximum: 500
                    minimum: 0
                    type: integer
                  minReadySeconds:
                    description: |-
                      MinReadySeconds is how long all health checks must pass without a break before a node commits the update.
                      Defaults to 30.
                    format: int64
                    maximum: 86400
                    minimum: 0
                    type: integer
                  onFailure:
                    description: |-
                      OnFailure selects what happens to the nodes that are already updated when the rollout halts. Halt (the default)
                      keeps them on the new revision, and Rollback reverts them.
                    enum:
                    - Halt
                    - Rollback
                    type: string
                  paused:
                    description: |-
                      Paused stops further nodes from starting their update. The waiting nodes keep enforcing their current revision,
                      and report what the new revision would change.
                    type: boolean
                  progressDeadlineSeconds:
                    description: |-
                      ProgressDeadlineSeconds is how long the drain of one node may take. The same limit then applies again to the
                      node's update. Defaults to 900.
                    format: int64
                    maximum: 86400
                    minimum: 5
                    type: integer
                  retry:
                    description: Retry is a counter that is part of the revision.
                      Increase it to roll out unchanged content again after a failure.
                    format: int64
                    minimum: 0
                    type: integer
                  skipChecks:
                    description: |-
                      SkipChecks disables built-in health checks, such as "image pull". List the checks that the change is expected to
                      break.
                    items:
                      enum:
                      - Node status
                      - static pods
                      - control plane
                      - configuration in effect
                      - kernel arguments
                      - IP forwarding
                      - new pod
                      - pod ports
                      - Service
                      - cluster DNS
                      - node DNS
                      - image pull
                      - Ready pods
                      - pod logs
                      - pod exec
                      type: string
                    maxItems: 16
                    type: array
                    x-kubernetes-list-type: atomic
                  unhealthySeconds:
                    description: UnhealthySeconds is how long health checks may fail
                      before a node rolls the update back. Defaults to 45.
                    format: int64
                    maximum: 86400
                    minimum: 5
                    type: integer
                type: object
                x-kubernetes-validations:
                - message: minReadySeconds must be less than progressDeadlineSeconds
                  rule: '(has(self.minReadySeconds) ? self.minReadySeconds : 30) <
                    (has(self.progressDeadlineSeconds) ? self.progressDeadlineSeconds
                    : 900)'
              source:
                description: Source is the ConfigMap or Secret with the content.
                properties:
                  key:
                    default: kata-containers.toml
                    description: Key in the object's data.
                    maxLength: 253
                    pattern: ^\.?[A-Za-z0-9_-][A-Za-z0-9._-]*$
                    type: string
                  kind:
                    description: Kind of the object.
                    enum:
                    - ConfigMap
                    - Secret
                    type: string
                  name:
                    description: Name of the object.
                    maxLength: 253
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                    type: string
                  namespace:
                    default: 5spot-system
                    description: Namespace of the object.
                    maxLength: 63
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                    type: string
                required:
                - kind
                - name
                type: object
            required:
            - nodeSelector
            - source
            type: object
          status:
            default:
              observedGeneration: -1
            description: Status is the observed state of the delivery.
            properties:
              conditions:
                description: Conditions are Ready, Reconciling, Stalled, SourceReady
                  and KataConfigReady.
                items:
                  description: Condition contains details for one aspect of the current
                    state of this API Resource.
                  properties:
                    lastTransitionTime:
                      description: |-
                        lastTransitionTime is the last time the condition transitioned from one status to another.
                        This should be when the underlying condition changed.  If that is not known, then using the time when the API field changed is acceptable.
                      format: date-time
                      type: string
                    message:
                      description: |-
                        message is a human readable message indicating details about the transition.
                        This may be an empty string.
                      maxLength: 32768
                      type: string
                    observedGeneration:
                      description: |-
                        observedGeneration represents the .metadata.generation that the condition was set based upon.
                        For instance, if .metadata.generation is currently 12, but the .status.conditions[x].observedGeneration is 9, the condition is out of date
                        with respect to the current state of the instance.
                      format: int64
                      minimum: 0
                      type: integer
                    reason:
                      description: |-
                        reason contains a programmatic identifier indicating the reason for the condition's last transition.
                        Producers of specific condition types may define expected values and meanings for this field,
                        and whether the values are considered a guaranteed API.
                        The value should be a CamelCase string.
                        This field may not be empty.
                      maxLength: 1024
                      minLength: 1
                      pattern: ^[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?$
                      type: string
                    status:
                      description: status of the condition, one of True, False, Unknown.
                      enum:
                      - "True"
                      - "False"
                      - Unknown
                      type: string
                    type:
                      description: type of condition in CamelCase or in foo.example.com/CamelCase.
                      maxLength: 316
                      pattern: ^([a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*/)?(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])$
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              contentHash:
                description: ContentHash is the SHA-256 of the content that the status
                  describes.
                type: string
              counts:
                description: Counts says how many of the selected nodes are ready,
                  failed and pending.
                properties:
                  failed:
                    description: Failed is the number of nodes that report an error.
                    format: int32
                    minimum: 0
                    type: integer
                  matched:
                    description: Matched is the number of selected nodes.
                    format: int32
                    minimum: 0
                    type: integer
                  pending:
                    description: Pending is the number of nodes that are neither ready
                      nor failed.
                    format: int32
                    minimum: 0
                    type: integer
                  ready:
                    description: Ready is the number of Ready nodes that have applied
                      the current spec and data since they last booted.
                    format: int32
                    minimum: 0
                    type: integer
                  rebootRequired:
                    description: RebootRequired is the number of pending nodes that
                      need a reboot to complete a change.
                    format: int32
                    minimum: 0
                    type: integer
                required:
                - failed
                - matched
                - pending
                - ready
                type: object
              observedGeneration:
                description: ObservedGeneration is the generation that the status
                  describes, or -1 before the first reconcile.
                format: int64
                type: integer
            type: object
        required:
        - spec
        type: object
    served: true
    storage: true
    subresources:
      status: {}
