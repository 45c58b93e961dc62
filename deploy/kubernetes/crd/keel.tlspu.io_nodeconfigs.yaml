---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    controller-gen.kubebuilder.io/version: v0.23.0
    helm.sh/resource-policy: keep
  name: nodeconfigs.keel.tlspu.io
spec:
  group: keel.tlspu.io
  names:
    categories:
    - keel
    kind: NodeConfig
    listKind: NodeConfigList
    plural: nodeconfigs
    shortNames:
    - nc
    singular: nodeconfig
  scope: Cluster
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.types
      name: Type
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
    - jsonPath: .status.counts.rebootRequired
      name: Reboot-Required
      priority: 1
      type: integer
    - jsonPath: .spec.interval
      name: Interval
      priority: 1
      type: string
    - jsonPath: .spec.suspend
      name: Suspend
      priority: 1
      type: boolean
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: |-
          NodeConfig declares operating system settings, which the agent on every selected
          node enforces.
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
            description: Spec is the desired state.
            properties:
              allowLockout:
                description: |-
                  AllowLockout allows a change after which no administrator could log in over SSH. Without this field, such a
                  change is refused or rolled back.
                type: boolean
              applyAtOnce:
                description: |-
                  ApplyAtOnce makes all nodes of a cluster apply a change within a minute, without the controller and without
                  health checks. It overrides rollout. A node still rolls back a change that takes one of its services down.
                type: boolean
              configMaps:
                description: ConfigMaps are available in templates as .ConfigMaps.<as>.<key>.
                items:
                  description: A DataRef references a ConfigMap or a Secret.
                  properties:
                    as:
                      description: As is the name under which templates refer to the
                        object. It consists of letters, digits and "_".
                      maxLength: 63
                      pattern: ^[A-Za-z_][A-Za-z0-9_]*$
                      type: string
                    name:
                      description: Name of the object.
                      maxLength: 253
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                      type: string
                    namespace:
                      description: Namespace of the object.
                      maxLength: 63
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    optional:
                      description: Optional allows the object to be missing.
                      type: boolean
                  required:
                  - as
                  - name
                  - namespace
                  type: object
                maxItems: 64
                type: array
                x-kubernetes-list-map-keys:
                - as
                x-kubernetes-list-type: map
              interval:
                description: |-
                  Interval is how often to check for drift, from 10s to 8760h. Defaults to the agent's
                  --default-interval.
                maxLength: 64
                pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$
                type: string
                x-kubernetes-validations:
                - message: must be from 10s to 8760h
                  rule: self.matches('^([0-9]{1,5}([.][0-9]+)?h|[0-9]{1,7}([.][0-9]+)?m|[0-9]{1,9}([.][0-9]+)?s|[0-9]{1,12}([.][0-9]+)?ms|[0-9]{1,15}([.][0-9]+)?(us|µs)|[0-9]{1,18}([.][0-9]+)?ns)+$')
                    && duration(self) >= duration('10s') && duration(self) <= duration('8760h')
              mode:
                description: Mode is Enforce (the default), or Audit to report drift
                  without correcting it.
                enum:
                - Enforce
                - Audit
                type: string
              nodeSelector:
                description: NodeSelector selects nodes by label. Defaults to all
                  nodes.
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
                - message: operator must be In or NotIn with values, or Exists or
                    DoesNotExist without
                  rule: '!has(self.matchExpressions) || self.matchExpressions.all(e,
                    e.operator in [''In'', ''NotIn''] ? has(e.values) && size(e.values)
                    > 0 : e.operator in [''Exists'', ''DoesNotExist''] && !has(e.values))'
              params:
                description: |-
                  Params are the handler's parameters. A value is a string, a boolean or a list of strings;
                  put numbers in quotes. A string that contains "{{" is a template.
                maxProperties: 256
                type: object
                x-kubernetes-preserve-unknown-fields: true
              prune:
                description: |-
                  Prune removes what the NodeConfig has created, and restores what it has replaced, when a resource is removed from
                  the list, a node no longer matches the selector, or the NodeConfig is deleted. Without this field, those objects
                  remain on the nodes and are reported as orphaned.
                type: boolean
              reload:
                description: |-
                  Reload lists the systemd units to reload after a change. Inactive units are not
                  started. A name that contains "{{" is a template.
                items:
                  maxLength: 1024
                  minLength: 1
                  pattern: ^([A-Za-z0-9@._:\\][A-Za-z0-9@._:\\-]{0,254}|[\s\S]*\{\{[\s\S]*)$
                  type: string
                maxItems: 64
                type: array
                x-kubernetes-list-type: set
              resources:
                description: |-
                  Resources are the files, packages, services and other things to manage. The agent applies them in order, and
                  stops at the first failure. Services are restarted once, after all resources have succeeded.
                items:
                  description: A Resource is one entry of spec.resources, such as
                    a file, a package or a service.
                  properties:
                    items:
                      description: |-
                        Items repeats the resource once for each entry of this list. The templates of the resource can use the current
                        entry as .Item.
                      items:
                        maxLength: 256
                        minLength: 1
                        type: string
                      maxItems: 64
                      minItems: 1
                      type: array
                      x-kubernetes-list-type: set
                    name:
                      description: |-
                        Name identifies the resource in statuses, Events and diffs. It must be unique within
                        the NodeConfig. Defaults to the type and the index, as in file[2].
                      maxLength: 63
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    params:
                      description: |-
                        Params are the handler's parameters. A value is a string, a boolean or a list of strings;
                        put numbers in quotes. A string that contains "{{" is a template.
                      maxProperties: 256
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    type:
                      description: Type names the handler that manages the resource,
                        such as file. `keel handlers` lists the handlers.
                      maxLength: 63
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    when:
                      description: |-
                        When is a template that yields "true" or "false". The resource is skipped on nodes
                        where it is false. Defaults to true.
                      pattern: ^(true|false|[\s\S]*\{\{[\s\S]*)$
                      type: string
                  required:
                  - type
                  type: object
                maxItems: 128
                minItems: 1
                type: array
                x-kubernetes-list-type: atomic
              rollout:
                description: |-
                  Rollout applies changes to the nodes in waves. A node that becomes unhealthy after a change rolls it back.
                  In a cluster, it defaults to {} if the NodeConfig has services, reload or a package upgrade, and no package with
                  "ensure: latest". Without a rollout, all nodes apply a change within a minute.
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
              secrets:
                description: Secrets are available in templates as .Secrets.<as>.<key>.
                items:
                  description: A DataRef references a ConfigMap or a Secret.
                  properties:
                    as:
                      description: As is the name under which templates refer to the
                        object. It consists of letters, digits and "_".
                      maxLength: 63
                      pattern: ^[A-Za-z_][A-Za-z0-9_]*$
                      type: string
                    name:
                      description: Name of the object.
                      maxLength: 253
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                      type: string
                    namespace:
                      description: Namespace of the object.
                      maxLength: 63
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    optional:
                      description: Optional allows the object to be missing.
                      type: boolean
                  required:
                  - as
                  - name
                  - namespace
                  type: object
                maxItems: 64
                type: array
                x-kubernetes-list-map-keys:
                - as
                x-kubernetes-list-type: map
              services:
                description: |-
                  Services are the systemd units to restart after a change. A name that contains
                  "{{" is a template.
                items:
                  maxLength: 1024
                  minLength: 1
                  pattern: ^([A-Za-z0-9@._:\\][A-Za-z0-9@._:\\-]{0,254}|[\s\S]*\{\{[\s\S]*)$
                  type: string
                maxItems: 64
                type: array
                x-kubernetes-list-type: set
              suspend:
                description: Suspend pauses reconciliation on all nodes.
                type: boolean
              type:
                description: |-
                  Type names the handler of a single resource, such as file. Type and Params are a short form for a list of
                  resources with one entry. `keel handlers` lists the handlers.
                maxLength: 63
                minLength: 1
                pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                type: string
            type: object
            x-kubernetes-validations:
            - fieldPath: .reload
              message: must not overlap with services
              rule: '!has(self.reload) || !has(self.services) || !self.reload.exists(u,
                u in self.services)'
            - fieldPath: .type
              message: set either type or resources
              rule: has(self.type) != has(self.resources)
            - fieldPath: .params
              message: belongs in a resource
              rule: '!has(self.params) || !has(self.resources)'
          status:
            default:
              conditions:
              - lastTransitionTime: "1970-01-01T00:00:00Z"
                message: waiting for the controller
                reason: Pending
                status: Unknown
                type: Ready
            description: Status is the observed state, written by the agents and the
              controller.
            properties:
              conditions:
                description: |-
                  Conditions are Ready, Reconciling and Stalled, following the kstatus conventions. Orphaned is also present while
                  nodes have objects that the NodeConfig no longer declares.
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
                maxItems: 8
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              counts:
                description: Counts summarizes the selected nodes. It is written by
                  the controller.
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
              nodes:
                additionalProperties:
                  description: |-
                    NodeStatus is the result of reconciling a NodeConfig on one node. The agent updates it only when a run changes the
                    node or has a different outcome.
                  properties:
                    bootID:
                      description: BootID is the Node's status.nodeInfo.bootID at
                        the time of this result.
                      maxLength: 64
                      type: string
                    changed:
                      description: Changed is true if the run modified the node.
                      type: boolean
                    lastResult:
                      description: LastResult is the outcome of that run.
                      enum:
                      - success
                      - error
                      type: string
                    lastRunTime:
                      description: |-
                        LastRunTime is the time of the run that produced this result. Later runs that change nothing and have the same
                        result do not update it.
                      format: date-time
                      type: string
                    message:
                      description: Message describes the change or the error, in at
                        most 256 bytes.
                      maxLength: 256
                      type: string
                      x-kubernetes-validations:
                      - message: is too long, at most 256 bytes
                        rule: bytes(self).size() <= 256
                    observedGeneration:
                      description: ObservedGeneration is the generation that this
                        result refers to.
                      format: int64
                      minimum: 0
                      type: integer
                    reason:
                      description: Reason is the machine-readable cause of the result,
                        such as Applied or Conflict.
                      maxLength: 32
                      pattern: ^[A-Z][A-Za-z]*$
                      type: string
                    restartPending:
                      description: RestartPending is true while services still need
                        a restart after a change.
                      type: boolean
                    triggerDigest:
                      description: TriggerDigest identifies the spec and referenced
                        data that this result refers to.
                      maxLength: 128
                      type: string
                  required:
                  - lastResult
                  - lastRunTime
                  type: object
                description: Nodes maps node names to results. Each agent writes only
                  its own entry.
                maxProperties: 5000
                type: object
              observedGeneration:
                description: |-
                  ObservedGeneration is the generation that Counts and Conditions describe. Without a
                  controller, it is the newest generation that an agent has seen. It never decreases.
                format: int64
                minimum: 0
                type: integer
              types:
                description: |-
                  Types lists the first few resource types of the spec for display, as in "package,file". It is written by the
                  controller.
                maxLength: 1024
                type: string
            type: object
        required:
        - spec
        type: object
        x-kubernetes-validations:
        - fieldPath: .status.observedGeneration
          message: must not decrease; omit it from the patch
          rule: '!has(oldSelf.status) || !has(oldSelf.status.observedGeneration) ||
            (has(self.status) && has(self.status.observedGeneration) && self.status.observedGeneration
            >= oldSelf.status.observedGeneration)'
    served: true
    storage: true
    subresources:
      status: {}
