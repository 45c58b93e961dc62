# Made from api/jailapi by go test ./backends/jail/agent -update; do not edit.
components:
    schemas:
        "":
            properties: {}
            required: []
            type: object
        Applied:
            description: 'Applied is the response to PutJail: the steps that the agent took, and the jail''s status after them.'
            properties:
                address:
                    description: without the prefix length
                    type: string
                advice:
                    description: Advice names something that works, but at a cost. Unlike a Warning, it is no problem to be solved.
                    type: string
                backoff:
                    $ref: '#/components/schemas/Backoff'
                blocked:
                    description: Blocked is set if the jail is not ready because another firewall drops the traffic to its ports, or because an operator has to look at one of its volumes.
                    type: boolean
                changed:
                    description: the record or the host
                    type: boolean
                failedUpdate:
                    description: FailedUpdate explains why the last update has failed, and says whether it was rolled back. It stays until the next apply.
                    type: string
                gateway:
                    description: 'with hostNetwork: where jails reach it'
                    type: string
                imageDigest:
                    description: ImageDigest identifies the OCI image. It is empty for a base image.
                    type: string
                lastError:
                    description: LastError is the error of the last run, in one line. It is empty after a success.
                    type: string
                lastExit:
                    $ref: '#/components/schemas/Exit'
                limits:
                    $ref: '#/components/schemas/Limits'
                message:
                    description: Message explains why the jail is not ready, unless the cause is an error.
                    type: string
                monitoring:
                    description: Monitoring is true until a new version has passed its probes for its whole monitor period. It may be Ready before.
                    type: boolean
                name:
                    type: string
                node:
                    description: Node is only set by a control plane.
                    type: string
                observedSince:
                    format: date-time
                    type: string
                oomKills:
                    description: OOMKills counts the processes of the last start that exceeded the memory limit, on Linux.
                    type: integer
                phase:
                    type: string
                pid:
                    description: of the command, on the host
                    type: integer
                progressing:
                    description: Progressing is true while the agent pulls an image or stops an outdated command.
                    type: boolean
                pullFailed:
                    description: PullFailed is true if LastError comes from pulling the image, or from a missing base image.
                    type: boolean
                ready:
                    description: Ready is true if the declared command passes its readiness probe or, without a probe, has stayed up for the agent's min-ready time.
                    type: boolean
                record:
                    $ref: '#/components/schemas/Record'
                restarts:
                    description: Restarts and LastExit are known since ObservedSince, when the agent started.
                    type: integer
                running:
                    description: 'Running is also false if it is unknown: see Phase.'
                    type: boolean
                stale:
                    description: Stale is true if Ready is false only for want of a recent result, as after a pause of the agent.
                    type: boolean
                startedAt:
                    format: date-time
                    type: string
                steps:
                    items:
                        $ref: '#/components/schemas/Step'
                    type: array
                unhealthy:
                    description: Unhealthy is set once a probe on Docker's schedule has used up its retries, until it succeeds again.
                    type: boolean
                volumes:
                    items:
                        $ref: '#/components/schemas/MountedState'
                    type: array
                waiting:
                    description: Waiting is true while the latest spec waits for a dependency. An earlier one may still run.
                    type: boolean
                warning:
                    description: Warning names something that keeps a jail from doing its job, or from keeping its data.
                    type: string
            required:
                - backoff
                - changed
                - limits
                - name
                - observedSince
                - phase
                - ready
                - record
                - restarts
                - running
                - steps
            type: object
        Backoff:
            description: Backoff says when the agent next tries to start a jail that keeps failing. Both fields are nil if the agent is not waiting.
            properties:
                current_delay_secs:
                    description: the next delay, after another failure
                    type:
                        - integer
                        - "null"
                retry_in_secs:
                    type:
                        - integer
                        - "null"
            required:
                - current_delay_secs
                - retry_in_secs
            type: object
        Backup:
            description: A Backup is a snapshot of one volume in a restic repository.
            properties:
                dump:
                    $ref: '#/components/schemas/Dump'
                    description: it has the output of a command, and no files
                every:
                    type: string
                keep:
                    $ref: '#/components/schemas/Retention'
                secret:
                    type: string
                verifyEvery:
                    type: string
            required:
                - every
                - secret
            type: object
        Capabilities:
            properties:
                add:
                    items:
                        type: string
                    type: array
                drop:
                    items:
                        type: string
                    type: array
            required: []
            type: object
        Change:
            properties: {}
            required: []
            type: object
        Comparison:
            description: 'A Comparison is the response to DiffJail: the declared and the observed fields of a jail, and the steps that applying it would take.'
            properties:
                conflict:
                    description: Conflict is the error with which PutJail would return 409, or empty.
                    type: string
                declared:
                    items:
                        $ref: '#/components/schemas/Field'
                    type: array
                failure:
                    description: Failure is the error with which PutJail would return 507, or that of the run as far as known, or empty.
                    type: string
                observed:
                    items:
                        $ref: '#/components/schemas/Field'
                    type: array
                steps:
                    items:
                        $ref: '#/components/schemas/Step'
                    type: array
            required:
                - declared
                - observed
                - steps
            type: object
        DNSConfig:
            properties:
                nameservers:
                    items:
                        type: string
                    type: array
                searches:
                    items:
                        type: string
                    type: array
            required:
                - nameservers
            type: object
        Dependency:
            properties:
                condition:
                    type: string
                name:
                    type: string
            required:
                - name
            type: object
        Device:
            properties:
                hostPath:
                    type: string
                mountPath:
                    type: string
                readOnly:
                    type: boolean
            required:
                - hostPath
            type: object
        Dump:
            properties:
                command:
                    items:
                        type: string
                    type: array
                restore:
                    items:
                        type: string
                    type: array
            required:
                - command
                - restore
            type: object
        EnvVar:
            properties:
                name:
                    type: string
                sensitive:
                    type: boolean
                value:
                    type: string
                valueFrom:
                    $ref: '#/components/schemas/ValueSource'
            required:
                - name
            type: object
        Error:
            description: An Error is the body of a response with status 400 or more. The text names the object, and describes what is wrong and what to do.
            properties:
                error:
                    type: string
            required:
                - error
            type: object
        Exec:
            description: 'Exec is the request of ExecJail. It has the headers "Connection: Upgrade" and "Upgrade: keel-exec".'
            properties:
                command:
                    description: Command is empty for the own command of a jail on standby.
                    items:
                        type: string
                    type: array
                dir:
                    description: 'Dir is the working directory. Default: that of the jail''s command.'
                    type: string
                env:
                    description: Env has further variables, as NAME=VALUE.
                    items:
                        type: string
                    type: array
                terminal:
                    $ref: '#/components/schemas/Terminal'
                    description: 'nil: the command gets no terminal'
                user:
                    description: 'User is USER[:GROUP] of the jail, by name or ID. Default: that of the jail''s command.'
                    type: string
            required:
                - command
            type: object
        ExecAction:
            properties:
                command:
                    items:
                        type: string
                    type: array
            required:
                - command
            type: object
        Exit:
            description: An Exit records how a jail's command exited.
            properties:
                at:
                    format: date-time
                    type: string
                code:
                    description: 'nil: unknown, and treated as a failure'
                    type:
                        - integer
                        - "null"
                output:
                    description: the last lines; empty if the spec has sensitive values
                    type: string
                reason:
                    description: OOMKilled, or empty
                    type: string
            required:
                - code
            type: object
        ExtraMount:
            properties:
                mountPath:
                    type: string
                name:
                    type: string
                readOnly:
                    type: boolean
            required:
                - mountPath
                - name
            type: object
        Field:
            description: A Field is one value of a jail. Value is nil, a string, a bool, a whole number or a list of strings. At most one of Unknown and Skip is set.
            properties:
                kind:
                    type: string
                note:
                    description: 'Note, on an observed field, explains why drift is not corrected: the field cannot change.'
                    type: string
                path:
                    items:
                        type: string
                    type: array
                skip:
                    description: Skip is the reason why a declared value is not compared.
                    type: string
                unknown:
                    description: Unknown is the reason why an observed value is unknown. Kind is its kind for programs, such as "timeout".
                    type: string
                value: {}
            required:
                - path
                - value
            type: object
        File:
            properties:
                content:
                    type: string
                mode:
                    type: string
                owner:
                    type: string
                path:
                    type: string
                sensitive:
                    type: boolean
                valueFrom:
                    $ref: '#/components/schemas/ValueSource'
            required:
                - path
            type: object
        HTTPGetAction:
            properties:
                host:
                    type: string
                maxStatus:
                    type: integer
                path:
                    type: string
                port:
                    type: integer
            required:
                - port
            type: object
        HandedOver:
            description: HandedOver is the response to SetVolumeOwner.
            properties:
                changed:
                    description: false if the volume had that owner already
                    type: boolean
            required:
                - changed
            type: object
        Host:
            description: A Host is what an agent tells its local clients about its host.
            properties:
                free:
                    type: integer
                lowSpace:
                    description: LowSpace is the agent's setting low-disk-space, or 0 if the default applies.
                    type: integer
                restrict:
                    description: 'Restrict is the agent''s setting of that name: cluster, all or none.'
                    type: string
                size:
                    description: what is used and what is free, without a reserve for root
                    type: integer
            required:
                - free
                - restrict
                - size
            type: object
        HostAlias:
            properties:
                hostnames:
                    items:
                        type: string
                    type: array
                ip:
                    type: string
            required:
                - hostnames
                - ip
            type: object
        Image:
            description: An Image is an unpacked image on the host.
            properties:
                digest:
                    description: empty for a base image
                    type: string
                jails:
                    description: the jails that use it
                    items:
                        type: string
                    type: array
                name:
                    description: empty if its tag has moved to another image
                    type: string
            required:
                - jails
                - name
            type: object
        Ingress:
            properties:
                expires:
                    format: date-time
                    type: string
                labels:
                    additionalProperties:
                        type: string
                    type: object
                lastError:
                    type: string
                others:
                    items:
                        type: string
                    type: array
            required:
                - lastError
            type: object
        JailStatus:
            description: A JailStatus is the state of a jail as the agent last observed it. keel get jails prints it.
            properties:
                address:
                    description: without the prefix length
                    type: string
                advice:
                    description: Advice names something that works, but at a cost. Unlike a Warning, it is no problem to be solved.
                    type: string
                backoff:
                    $ref: '#/components/schemas/Backoff'
                blocked:
                    description: Blocked is set if the jail is not ready because another firewall drops the traffic to its ports, or because an operator has to look at one of its volumes.
                    type: boolean
                failedUpdate:
                    description: FailedUpdate explains why the last update has failed, and says whether it was rolled back. It stays until the next apply.
                    type: string
                gateway:
                    description: 'with hostNetwork: where jails reach it'
                    type: string
                imageDigest:
                    description: ImageDigest identifies the OCI image. It is empty for a base image.
                    type: string
                lastError:
                    description: LastError is the error of the last run, in one line. It is empty after a success.
                    type: string
                lastExit:
                    $ref: '#/components/schemas/Exit'
                limits:
                    $ref: '#/components/schemas/Limits'
                message:
                    description: Message explains why the jail is not ready, unless the cause is an error.
                    type: string
                monitoring:
                    description: Monitoring is true until a new version has passed its probes for its whole monitor period. It may be Ready before.
                    type: boolean
                name:
                    type: string
                node:
                    description: Node is only set by a control plane.
                    type: string
                observedSince:
                    format: date-time
                    type: string
                oomKills:
                    description: OOMKills counts the processes of the last start that exceeded the memory limit, on Linux.
                    type: integer
                phase:
                    type: string
                pid:
                    description: of the command, on the host
                    type: integer
                progressing:
                    description: Progressing is true while the agent pulls an image or stops an outdated command.
                    type: boolean
                pullFailed:
                    description: PullFailed is true if LastError comes from pulling the image, or from a missing base image.
                    type: boolean
                ready:
                    description: Ready is true if the declared command passes its readiness probe or, without a probe, has stayed up for the agent's min-ready time.
                    type: boolean
                record:
                    $ref: '#/components/schemas/Record'
                restarts:
                    description: Restarts and LastExit are known since ObservedSince, when the agent started.
                    type: integer
                running:
                    description: 'Running is also false if it is unknown: see Phase.'
                    type: boolean
                stale:
                    description: Stale is true if Ready is false only for want of a recent result, as after a pause of the agent.
                    type: boolean
                startedAt:
                    format: date-time
                    type: string
                unhealthy:
                    description: Unhealthy is set once a probe on Docker's schedule has used up its retries, until it succeeds again.
                    type: boolean
                volumes:
                    items:
                        $ref: '#/components/schemas/MountedState'
                    type: array
                waiting:
                    description: Waiting is true while the latest spec waits for a dependency. An earlier one may still run.
                    type: boolean
                warning:
                    description: Warning names something that keeps a jail from doing its job, or from keeping its data.
                    type: string
            required:
                - backoff
                - limits
                - name
                - observedSince
                - phase
                - ready
                - record
                - restarts
                - running
            type: object
        Lifecycle:
            properties:
                stopSignal:
                    type: string
            required: []
            type: object
        Limits:
            description: Limits are the declared limits of a jail.
            properties:
                cpu:
                    type: string
                memory:
                    type: string
                notEnforced:
                    description: NotEnforced is the reason why the host does not enforce them, or empty.
                    type: string
                quotaNotEnforced:
                    description: QuotaNotEnforced is the same as NotEnforced for the sizes of the root and the volumes.
                    type: string
                softMemory:
                    description: SoftMemory is true if the jail's memory is paged out at the limit, and no process is killed.
                    type: boolean
            required: []
            type: object
        Metadata:
            properties:
                labels:
                    additionalProperties:
                        type: string
                    type: object
                name:
                    type: string
            required:
                - name
            type: object
        MountedState:
            description: MountedState says whether one volume of a jail is mounted. Mounted is also false if it is unknown.
            properties:
                mountPath:
                    type: string
                mounted:
                    type: boolean
                name:
                    type: string
                size:
                    type: string
            required:
                - mountPath
                - mounted
                - name
                - size
            type: object
        Network:
            properties:
                address:
                    type: string
                aliases:
                    items:
                        type: string
                    type: array
                allowFrom:
                    items:
                        type: string
                    type: array
                bridge:
                    type: string
                domain:
                    type: string
                internalNetworks:
                    items:
                        type: string
                    type: array
                networks:
                    items:
                        type: string
                    type: array
                vnet:
                    type: boolean
            required: []
            type: object
        Port:
            properties:
                containerPort:
                    type: integer
                hostIP:
                    type: string
                hostPort:
                    type: integer
                protocol:
                    type: string
            required:
                - containerPort
                - hostPort
            type: object
        Probe:
            properties:
                exec:
                    $ref: '#/components/schemas/ExecAction'
                failureThreshold:
                    type: integer
                httpGet:
                    $ref: '#/components/schemas/HTTPGetAction'
                initialDelaySeconds:
                    type: integer
                periodSeconds:
                    type: integer
                schedule:
                    type: string
                startIntervalSeconds:
                    type: integer
                startPeriodSeconds:
                    type: integer
                tcpSocket:
                    $ref: '#/components/schemas/TCPSocketAction'
                timeoutSeconds:
                    type: integer
                withImageHealthcheck:
                    type: boolean
            required: []
            type: object
        Progress:
            description: Progress is the state of an image pull. The last one has Done or Error set.
            properties:
                complete:
                    description: compressed bytes
                    type: integer
                digest:
                    type: string
                done:
                    type: boolean
                error:
                    type: string
                for:
                    description: 'For and Reason are only set by PullSet: the ID of the jail that needs the image, and the class of Error.'
                    type: string
                reason:
                    type: integer
                total:
                    type: integer
            required:
                - complete
                - digest
                - total
            type: object
        Pruned:
            description: Pruned is what PruneImages has removed.
            properties:
                images:
                    description: by name, or else by digest
                    items:
                        type: string
                    type: array
                partialBytes:
                    description: what unfinished pulls had downloaded
                    type: integer
            required:
                - partialBytes
            type: object
        Record:
            description: 'A Record is the desired state of a jail as the agent has stored it: the spec, and whether the jail is stopped or being deleted. Spec is nil if the record is unreadable.'
            properties:
                deleting:
                    type: boolean
                spec:
                    $ref: jail.schema.json
                stopped:
                    description: by keel stop
                    type: boolean
            required:
                - deleting
            type: object
        Recovered:
            description: Recovered is the response to RestoreBackup. It says which backups were restored on which node, and which jails can now start.
            properties:
                jails:
                    description: Jails names the jails of a cluster that have waited for the volumes.
                    items:
                        type: string
                    type: array
                node:
                    description: only in a cluster
                    type: string
                volumes:
                    items:
                        $ref: '#/components/schemas/RecoveredVolume'
                    type: array
            required:
                - volumes
            type: object
        RecoveredVolume:
            description: A RecoveredVolume is a volume that has been filled from a backup.
            properties:
                backup:
                    $ref: '#/components/schemas/Backup'
                deferred:
                    description: Deferred is set if the backup is only loaded when the volume's jail starts, as a dump has to be.
                    type: boolean
                identity:
                    $ref: '#/components/schemas/VolumeIdentity'
                    description: Identity has the Series of the backup as its ID, unless this is another volume than the one that was backed up.
                kept:
                    description: Kept is the snapshot of the content that was replaced, if there was any.
                    type: string
                name:
                    type: string
            required:
                - backup
                - identity
                - name
            type: object
        Refused:
            properties: {}
            required: []
            type: object
        Release:
            description: A Release is one change of an application on a single host. Its lists hold the names of jails.
            properties:
                automatic:
                    description: Automatic is true if the agent rolls the release back by itself when it fails.
                    type: boolean
                failure:
                    description: Failure says why the release was rolled back. It is empty after a rollback on request.
                    type: string
                guarded:
                    description: Guarded lists the changed jails whose failure makes an automatic release fail.
                    items:
                        type: string
                    type: array
                number:
                    type: integer
                problems:
                    description: Problems has a sentence for each thing that a finished rollback could not restore.
                    items:
                        type: string
                    type: array
                restored:
                    description: Restored lists the jails that a finished rollback has returned to their previous versions.
                    items:
                        type: string
                    type: array
                state:
                    type: string
                stateful:
                    description: Stateful lists the changed jails that a rollback leaves on the new version, because they have a writable volume.
                    items:
                        type: string
                    type: array
                stopped:
                    description: Stopped lists the jails that the release has added, and that its rollback has stopped.
                    items:
                        type: string
                    type: array
            required:
                - number
            type: object
        Requests:
            properties:
                cpu:
                    type: string
                memory:
                    type: string
            required: []
            type: object
        Resources:
            properties:
                cpu:
                    type: string
                ephemeral-storage:
                    type: string
                hardMemoryLimit:
                    type: boolean
                memory:
                    type: string
                pids:
                    type: integer
                requests:
                    $ref: '#/components/schemas/Requests'
            required: []
            type: object
        Restored:
            description: 'Restored is the response to RestoreVolume and ImportVolume: the volumes that got new content, and the snapshot of their old content.'
            properties:
                kept:
                    description: Kept is the snapshot of the content that was replaced. It is empty for a new volume.
                    type: string
                volumes:
                    items:
                        type: string
                    type: array
            required:
                - volumes
            type: object
        Retention:
            properties:
                daily:
                    type: integer
                hourly:
                    type: integer
                last:
                    type: integer
                monthly:
                    type: integer
                weekly:
                    type: integer
            required: []
            type: object
        Rollback:
            description: A Rollback is the body of RollBackRelease.
            properties:
                failure:
                    description: Failure says why the release has failed. It is empty if an operator asks for the rollback.
                    type: string
            required: []
            type: object
        SecretChange:
            description: A SecretChange is the response to PutSecret. It says whether the Secret has changed, and which workloads are updated because of that.
            properties:
                changed:
                    type: boolean
                updated:
                    description: Updated lists the objects that are getting new values, such as jail/db or service/web.
                    items:
                        type: string
                    type: array
            required:
                - changed
                - updated
            type: object
        SecretKeyRef:
            properties:
                key:
                    type: string
                name:
                    type: string
            required:
                - key
                - name
            type: object
        SecretRef:
            properties:
                name:
                    type: string
            required:
                - name
            type: object
        SecretStatus:
            description: A SecretStatus describes a Secret without its values.
            properties:
                error:
                    description: Error is the reason why the values cannot be read.
                    type: string
                keys:
                    items:
                        type: string
                    type: array
                labels:
                    additionalProperties:
                        type: string
                    type: object
                name:
                    type: string
                outdated:
                    description: Outdated lists the workloads in UsedBy that run with earlier values, as after a rollback.
                    items:
                        type: string
                    type: array
                usedBy:
                    description: UsedBy lists the objects that refer to it, such as jail/db or service/web.
                    items:
                        type: string
                    type: array
            required:
                - keys
                - name
                - usedBy
            type: object
        SecurityContext:
            properties:
                allowPrivilegeEscalation:
                    type: boolean
                capabilities:
                    $ref: '#/components/schemas/Capabilities'
                privileged:
                    type: boolean
                readOnlyRootFilesystem:
                    type: boolean
                supplementalGroups:
                    items:
                        type: string
                    type: array
                sysctls:
                    items:
                        $ref: '#/components/schemas/Sysctl'
                    type: array
            required: []
            type: object
        Service:
            properties:
                apiVersion:
                    type: string
                kind:
                    type: string
                metadata:
                    $ref: '#/components/schemas/Metadata'
                spec:
                    $ref: '#/components/schemas/ServiceSpec'
            required:
                - apiVersion
                - kind
                - metadata
                - spec
            type: object
        ServicePort:
            properties:
                port:
                    type: integer
                protocol:
                    type: string
            required:
                - port
            type: object
        ServiceSpec:
            properties:
                dataPath:
                    type: string
                minReadySeconds:
                    type: integer
                port:
                    type: integer
                ports:
                    items:
                        $ref: '#/components/schemas/ServicePort'
                    type: array
                progressDeadlineSeconds:
                    type: integer
                replicas:
                    type: integer
                template:
                    $ref: '#/components/schemas/Spec'
                updateOrder:
                    type: string
                updateStrategy:
                    type: string
            required:
                - replicas
                - template
            type: object
        Set:
            description: A Set holds documents that a client is about to apply together, such as those of one Compose file, so that the server can check them first. Its fields name objects by IDs such as jail/db.
            properties:
                compare:
                    description: Compare asks for the Comparison of each Verdict.
                    type: boolean
                ingress:
                    description: Ingress is the ID of one of the Ingresses, if there are any. They all need the image of nginx.
                    type: string
                ingresses:
                    description: Ingresses is only sent to BeginRelease.
                    items:
                        $ref: ingress.schema.json
                    type: array
                jails:
                    items:
                        $ref: jail.schema.json
                    type: array
                leaving:
                    description: Leaving has the IDs of the objects that will be deleted first.
                    items:
                        type: string
                    type: array
                onlyImages:
                    description: OnlyImages is set for a PullSet whose documents will not be applied.
                    type: boolean
                recreate:
                    description: Recreate has the IDs of the documents that will be sent with ?recreate=true.
                    items:
                        type: string
                    type: array
                secrets:
                    items:
                        $ref: secret.schema.json
                    type: array
                services:
                    items:
                        $ref: '#/components/schemas/Service'
                    type: array
                start:
                    description: Start is set if the Jails will be sent with ?start=true.
                    type: boolean
            required: []
            type: object
        Snapshot:
            description: A Snapshot is the state of one or more volumes at one instant.
            properties:
                cause:
                    description: manual, before-restore, before-update or failed-update
                    type: string
                created:
                    format: date-time
                    type: string
                name:
                    description: Name is the time in UTC and the cause, such as 20261226-170102-manual.
                    type: string
                volumes:
                    items:
                        type: string
                    type: array
            required:
                - cause
                - created
                - name
                - volumes
            type: object
        Spec:
            properties:
                args:
                    items:
                        type: string
                    type: array
                command:
                    items:
                        type: string
                    type: array
                dependsOn:
                    items:
                        $ref: '#/components/schemas/Dependency'
                    type: array
                devices:
                    items:
                        $ref: '#/components/schemas/Device'
                    type: array
                dnsConfig:
                    $ref: '#/components/schemas/DNSConfig'
                env:
                    items:
                        $ref: '#/components/schemas/EnvVar'
                    type: array
                extraMounts:
                    items:
                        $ref: '#/components/schemas/ExtraMount'
                    type: array
                files:
                    items:
                        $ref: '#/components/schemas/File'
                    type: array
                generation:
                    $ref: '#/components/schemas/Refused'
                hostAliases:
                    items:
                        $ref: '#/components/schemas/HostAlias'
                    type: array
                hostNetwork:
                    type: boolean
                hostPID:
                    type: boolean
                hostUsers:
                    type: boolean
                hostname:
                    type: string
                image:
                    type: string
                imageHealthcheck:
                    type: boolean
                imagePullSecrets:
                    items:
                        $ref: '#/components/schemas/SecretRef'
                    type: array
                imageVolumes:
                    type: boolean
                init:
                    type: boolean
                lifecycle:
                    $ref: '#/components/schemas/Lifecycle'
                livenessProbe:
                    $ref: '#/components/schemas/Probe'
                network:
                    $ref: '#/components/schemas/Network'
                nodeSelector:
                    additionalProperties:
                        type: string
                    type: object
                parameters:
                    additionalProperties:
                        type: string
                    type: object
                ports:
                    items:
                        $ref: '#/components/schemas/Port'
                    type: array
                projectDir:
                    type: string
                readinessProbe:
                    $ref: '#/components/schemas/Probe'
                recreateOnChange:
                    type: boolean
                replicateTo:
                    $ref: '#/components/schemas/Refused'
                resources:
                    $ref: '#/components/schemas/Resources'
                restartPolicy:
                    type: string
                securityContext:
                    $ref: '#/components/schemas/SecurityContext'
                standby:
                    type: boolean
                stdin:
                    type: boolean
                stopGracePeriod:
                    type: string
                tmpfs:
                    items:
                        $ref: '#/components/schemas/Tmpfs'
                    type: array
                tty:
                    type: boolean
                update:
                    $ref: '#/components/schemas/Update'
                updateTrial:
                    $ref: '#/components/schemas/UpdateTrial'
                user:
                    type: string
                volumes:
                    items:
                        $ref: '#/components/schemas/Volume'
                    type: array
                workingDir:
                    type: string
            required:
                - image
            type: object
        Step:
            description: A Step is one action of the agent. Result is as in the output of keel apply.
            properties:
                error:
                    type: string
                result:
                    description: '"changed", "unchanged", "would change", "undone", "skipped", "noted", "refused" or "failed"'
                    type: string
                text:
                    type: string
            required:
                - result
                - text
            type: object
        Sysctl:
            properties:
                name:
                    type: string
                value:
                    type: string
            required:
                - name
                - value
            type: object
        TCPSocketAction:
            properties:
                port:
                    type: integer
            required:
                - port
            type: object
        Taken:
            description: 'Taken is the response to TakeSnapshot: the new snapshot, and how long the jails were paused for it.'
            properties:
                cause:
                    description: manual, before-restore, before-update or failed-update
                    type: string
                created:
                    format: date-time
                    type: string
                name:
                    description: Name is the time in UTC and the cause, such as 20261226-170102-manual.
                    type: string
                pauseSeconds:
                    description: '0: no jail was paused'
                    type: number
                volumes:
                    items:
                        type: string
                    type: array
            required:
                - cause
                - created
                - name
                - pauseSeconds
                - volumes
            type: object
        Terminal:
            description: Terminal describes the client's terminal.
            properties:
                columns:
                    type: integer
                rows:
                    type: integer
                type:
                    description: $TERM
                    type: string
            required:
                - columns
                - rows
                - type
            type: object
        Tmpfs:
            properties:
                mode:
                    type: string
                mountPath:
                    type: string
                size:
                    type: string
            required:
                - mountPath
            type: object
        Update:
            properties:
                autoRollback:
                    type: boolean
                httpGet:
                    $ref: '#/components/schemas/HTTPGetAction'
                minReadySeconds:
                    type: integer
                order:
                    type: string
                progressDeadlineSeconds:
                    type: integer
            required: []
            type: object
        UpdateTrial:
            properties:
                minReadySeconds:
                    type: integer
                progressDeadlineSeconds:
                    type: integer
            required: []
            type: object
        Usage:
            description: Usage is what a jail consumes. A value that is nil is unknown.
            properties:
                cores:
                    description: 'Cores is the recent use of the CPU: 1 is one core all the time.'
                    type:
                        - number
                        - "null"
                cpuSeconds:
                    description: CPUSeconds is the CPU time so far. It may begin again when the jail restarts.
                    type:
                        - number
                        - "null"
                error:
                    description: Error says why values are unknown.
                    type: string
                memoryBytes:
                    description: MemoryBytes is the working set on Linux, and the sum of the resident sets on FreeBSD.
                    type:
                        - integer
                        - "null"
                name:
                    type: string
                node:
                    description: Node is only set by keel top in a cluster.
                    type: string
                rootBytes:
                    description: RootBytes is the disk space of what the jail has written to its root file system.
                    type:
                        - integer
                        - "null"
                volumeBytes:
                    description: VolumeBytes is the disk space of its volumes, without directories of the host.
                    type:
                        - integer
                        - "null"
            required:
                - cores
                - cpuSeconds
                - memoryBytes
                - name
                - rootBytes
                - volumeBytes
            type: object
        ValueSource:
            properties:
                secretKeyRef:
                    $ref: '#/components/schemas/SecretKeyRef'
            required:
                - secretKeyRef
            type: object
        Verdict:
            description: 'A Verdict is the dry-run result for one document of a [Set]: whether the server would refuse the document, and what would change.'
            properties:
                comparison:
                    $ref: '#/components/schemas/Comparison'
                id:
                    type: string
                imageVolumes:
                    description: ImageVolumes has the paths of VOLUME, if a control plane has resolved the image.
                    items:
                        type: string
                    type: array
                reason:
                    type: integer
                refusal:
                    description: Refusal is the error with which it would be refused, or empty. Reason is the status of that response.
                    type: string
                unchanged:
                    description: Unchanged is set by an agent whose record of the jail would stay as it is.
                    type: boolean
                warning:
                    description: Warning is what an operator should know before it is stored, or empty.
                    type: string
            required:
                - id
            type: object
        Volume:
            description: A Volume is storage on the host. It outlives jails.
            properties:
                backup:
                    $ref: '#/components/schemas/Backup'
                    description: Backup is only set if it has a backup plan.
                create:
                    type: boolean
                group:
                    type: string
                hostPath:
                    type: string
                managed:
                    type: boolean
                mountPath:
                    type: string
                name:
                    type: string
                readOnly:
                    type: boolean
                shared:
                    type: boolean
                size:
                    description: 'the quota in bytes; 0: none'
                    type: string
                via:
                    type: string
            required:
                - mountPath
                - name
            type: object
        VolumeIdentity:
            description: A VolumeIdentity says which volume some data belongs to, and how current the copy is. After a move, for example, the old and the new copy have the same ID, and the new copy has the higher Epoch.
            properties:
                epoch:
                    description: Epoch begins at 1, and rises whenever another copy takes over. Only the highest may be used.
                    type: integer
                id:
                    description: ID is the same for all copies and backups of one volume. It is empty while it is unknown.
                    type: string
            required: []
            type: object
info:
    description: HTTP at the Unix socket of a jail agent, see https://github.com/tlspu/keel/blob/main/docs/reference/jail-agent.md
    title: The node API of Keel
    version: "1"
openapi: 3.1.0
paths:
    /applications/{name}/lock:
        post:
            description: 'LockApplication holds the advisory lock of an application until the client closes the connection. 409: another client has it.'
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            responses:
                "200":
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: LockApplication holds the advisory lock of an application until the client closes the connection
    /applications/{name}/release:
        get:
            description: GetRelease returns the latest Release of an application.
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Release'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Release'
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: GetRelease returns the latest Release of an application
        post:
            description: 'BeginRelease records what a Set is about to change, and the versions to return to. The response is one line of JSON with the Release, whose number is 0 if there is nothing to record. The connection then stays open. If the client closes it before CompleteRelease, an automatic release is rolled back. 409: the Set repeats a release that was rolled back, and ?retry=true is missing.'
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: '#/components/schemas/Set'
                    application/yaml:
                        schema:
                            $ref: '#/components/schemas/Set'
                required: true
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Release'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Release'
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: BeginRelease records what a Set is about to change, and the versions to return to
    /applications/{name}/release/complete:
        post:
            description: CompleteRelease records that all documents of the latest release are stored. The response is the Release.
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Release'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Release'
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: CompleteRelease records that all documents of the latest release are stored
    /applications/{name}/release/rollback:
        post:
            description: 'RollBackRelease begins to roll back the latest release. The body is a Rollback, and the response is the Release. 409: the release has been rolled back already, or a previous image is missing. Nothing has changed then.'
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: '#/components/schemas/Rollback'
                    application/yaml:
                        schema:
                            $ref: '#/components/schemas/Rollback'
                required: true
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Release'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Release'
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: RollBackRelease begins to roll back the latest release
    /host:
        get:
            description: ""
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Host'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Host'
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: ""
    /images:
        get:
            description: GetImages lists []Image, sorted by name. It waits for the host.
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: '#/components/schemas/Image'
                                type: array
                        application/yaml:
                            schema:
                                items:
                                    $ref: '#/components/schemas/Image'
                                type: array
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: GetImages lists []Image, sorted by name
    /images/{name}:
        delete:
            description: 'DeleteImage removes an image by name or digest. 409: a jail uses it.'
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            responses:
                "200":
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: DeleteImage removes an image by name or digest
        put:
            description: ImportImage imports the archive in the body, and responds with 200 when it is unpacked.
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            responses:
                "200":
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: ImportImage imports the archive in the body, and responds with 200 when it is unpacked
    /images/{name}/pull:
        post:
            description: PullImage pulls an image. The response is a stream of Progress, one JSON value per line.
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Progress'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Progress'
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: PullImage pulls an image
    /images/prune:
        post:
            description: PruneImages removes the pulled images that no jail uses, and unfinished downloads. The response is Pruned.
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Pruned'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Pruned'
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: PruneImages removes the pulled images that no jail uses, and unfinished downloads
    /ingresses:
        get:
            description: ""
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: '#/components/schemas/Ingress'
                                type: array
                        application/yaml:
                            schema:
                                items:
                                    $ref: '#/components/schemas/Ingress'
                                type: array
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: ""
    /ingresses/{name}:
        delete:
            description: ""
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Change'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Change'
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: ""
        get:
            description: ""
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Ingress'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Ingress'
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: ""
        put:
            description: ""
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: ingress.schema.json
                    application/yaml:
                        schema:
                            $ref: ingress.schema.json
                required: true
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Change'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Change'
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: ""
    /ingresses/{name}/diff:
        post:
            description: ""
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: ingress.schema.json
                    application/yaml:
                        schema:
                            $ref: ingress.schema.json
                required: true
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Comparison'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Comparison'
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: ""
    /jails:
        get:
            description: GetJails lists []JailStatus, sorted by name.
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: '#/components/schemas/JailStatus'
                                type: array
                        application/yaml:
                            schema:
                                items:
                                    $ref: '#/components/schemas/JailStatus'
                                type: array
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: GetJails lists []JailStatus, sorted by name
    /jails/{name}:
        delete:
            description: 'DeleteJail deletes a jail and keeps its volumes. 200: it is gone. 202: the agent still works on it, and the response is a JailStatus. It comes within ResponseTimeout.'
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            responses:
                "200":
                    description: See the description of the endpoint
                "202":
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/JailStatus'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/JailStatus'
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: DeleteJail deletes a jail and keeps its volumes
        get:
            description: GetJail returns a JailStatus.
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/JailStatus'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/JailStatus'
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: GetJail returns a JailStatus
        put:
            description: 'PutJail stores a document of kind Jail, and runs the jail once. The response is Applied: 200 if the jail is as declared, 202 if it is stored and the agent still works on it (see LastError). It comes within ResponseTimeout, even if the run takes longer. Nothing is stored after 400 (invalid), 409 (a field that cannot change, or the address of another jail), 503 (the agent is busy) and 507 (does not fit the host). With ?recreate=true, immutable fields may change and the image''s tag is resolved again.'
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: jail.schema.json
                    application/yaml:
                        schema:
                            $ref: jail.schema.json
                required: true
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Applied'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Applied'
                    description: See the description of the endpoint
                "202":
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Applied'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Applied'
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: PutJail stores a document of kind Jail, and runs the jail once
    /jails/{name}/diff:
        post:
            description: DiffJail compares a document with the host and changes nothing. The response is a Comparison. The jail need not exist. It comes within ResponseTimeout.
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: jail.schema.json
                    application/yaml:
                        schema:
                            $ref: jail.schema.json
                required: true
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Comparison'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Comparison'
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: DiffJail compares a document with the host and changes nothing
    /jails/{name}/exec:
        post:
            description: 'ExecJail runs a command in a jail that runs or keeps crashing. The body is an Exec. After status 101 the connection has Frames. 409: the jail is stopped, or not created yet.'
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: '#/components/schemas/Exec'
                    application/yaml:
                        schema:
                            $ref: '#/components/schemas/Exec'
                required: true
            responses:
                "101":
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: ExecJail runs a command in a jail that runs or keeps crashing
    /jails/{name}/logs:
        get:
            description: GetLogs returns the output of the jail's command as text/plain, the oldest first. With ?follow=true the response continues until the client closes the connection. With ?tail=N it starts with the last N lines. ?since= takes a duration or an RFC 3339 time, and leaves out earlier lines. With ?timestamps=true each line begins with its time. With ?failedUpdate=true it returns only the last lines of the version that failedUpdate in the status is about.
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            responses:
                "200":
                    content:
                        text/plain:
                            schema:
                                type: string
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: GetLogs returns the output of the jail's command as text/plain, the oldest first
    /jails/{name}/restart:
        post:
            description: RestartJail stops a jail and starts it again. It responds like PutJail.
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Applied'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Applied'
                    description: See the description of the endpoint
                "202":
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Applied'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Applied'
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: RestartJail stops a jail and starts it again
    /jails/{name}/signal:
        post:
            description: SignalJail sends the signal in the query parameter signal, such as SIGHUP, to the command of a jail.
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/'
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: SignalJail sends the signal in the query parameter signal, such as SIGHUP, to the command of a jail
    /jails/{name}/start:
        post:
            description: StartJail starts a stopped or finished jail. It responds like PutJail.
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Applied'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Applied'
                    description: See the description of the endpoint
                "202":
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Applied'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Applied'
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: StartJail starts a stopped or finished jail
    /jails/{name}/stop:
        post:
            description: StopJail stops a jail until StartJail, even across reboots. It responds like PutJail.
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Applied'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Applied'
                    description: See the description of the endpoint
                "202":
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Applied'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Applied'
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: StopJail stops a jail until StartJail, even across reboots
    /secrets:
        get:
            description: GetSecrets lists []SecretStatus, sorted by name.
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: '#/components/schemas/SecretStatus'
                                type: array
                        application/yaml:
                            schema:
                                items:
                                    $ref: '#/components/schemas/SecretStatus'
                                type: array
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: GetSecrets lists []SecretStatus, sorted by name
    /secrets/{name}:
        delete:
            description: 'DeleteSecret deletes a Secret. 409: a jail refers to it.'
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            responses:
                "200":
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: DeleteSecret deletes a Secret
        get:
            description: GetSecret returns a SecretStatus.
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/SecretStatus'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/SecretStatus'
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: GetSecret returns a SecretStatus
        put:
            description: 'PutSecret stores a document of kind Secret, and begins to restart the jails whose values have changed. The response is a SecretChange. 409: a jail could not use it, as when its key is missing.'
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: secret.schema.json
                    application/yaml:
                        schema:
                            $ref: secret.schema.json
                required: true
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/SecretChange'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/SecretChange'
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: PutSecret stores a document of kind Secret, and begins to restart the jails whose values have changed
    /secrets/{name}/diff:
        post:
            description: DiffSecret compares a document with the stored one and changes nothing. The response is a Comparison. The Secret need not exist.
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: secret.schema.json
                    application/yaml:
                        schema:
                            $ref: secret.schema.json
                required: true
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Comparison'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Comparison'
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: DiffSecret compares a document with the stored one and changes nothing
    /sets/check:
        post:
            description: CheckSet says whether the Jails and Services of a Set would be accepted in their order, once its Secrets are stored and what is leaving is gone. It changes nothing. The response is a []Verdict.
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: '#/components/schemas/Set'
                    application/yaml:
                        schema:
                            $ref: '#/components/schemas/Set'
                required: true
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: '#/components/schemas/Verdict'
                                type: array
                        application/yaml:
                            schema:
                                items:
                                    $ref: '#/components/schemas/Verdict'
                                type: array
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: CheckSet says whether the Jails and Services of a Set would be accepted in their order, once its Secrets are stored and what is leaving is gone
    /sets/pull:
        post:
            description: PullSet pulls the images of a Set that the host lacks. The response is a stream of Progress, one JSON value per line, whose last has Done or Error set. In a cluster, the nodes that would run a changed workload pull its image, and check its ports and permissions.
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: '#/components/schemas/Set'
                    application/yaml:
                        schema:
                            $ref: '#/components/schemas/Set'
                required: true
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Progress'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Progress'
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: PullSet pulls the images of a Set that the host lacks
    /shutdown:
        post:
            description: Shutdown begins to stop all jails gracefully. They start again with the next agent.
            responses:
                "200":
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: Shutdown begins to stop all jails gracefully
    /usage:
        get:
            description: GetUsage lists []Usage, sorted by name. It measures for one to six seconds.
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: '#/components/schemas/Usage'
                                type: array
                        application/yaml:
                            schema:
                                items:
                                    $ref: '#/components/schemas/Usage'
                                type: array
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: GetUsage lists []Usage, sorted by name
    /volumes:
        get:
            description: GetVolumes lists []Volume, sorted by name. It waits for the host.
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: '#/components/schemas/Volume'
                                type: array
                        application/yaml:
                            schema:
                                items:
                                    $ref: '#/components/schemas/Volume'
                                type: array
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: GetVolumes lists []Volume, sorted by name
    /volumes/{name}:
        delete:
            description: 'DeleteVolume destroys a volume with its data, and waits for the host. 409: a jail declares it.'
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            responses:
                "200":
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: DeleteVolume destroys a volume with its data, and waits for the host
        get:
            description: GetVolume returns a Volume. It waits for the host.
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Volume'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Volume'
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: GetVolume returns a Volume
    /volumes/{name}/archive:
        get:
            description: 'ExportVolume returns a volume as a tar archive: as it is now, or in the snapshot ?snapshot=. It takes ?maxPause= too.'
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            responses:
                "200":
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: 'ExportVolume returns a volume as a tar archive: as it is now, or in the snapshot ?snapshot='
        put:
            description: 'ImportVolume creates a volume from the tar archive in the body. With ?replace=true it restores an existing one from that, and without it that is 409. The response is Restored. 400: the archive is damaged or unsafe.'
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Restored'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Restored'
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: ImportVolume creates a volume from the tar archive in the body
    /volumes/{name}/backups:
        get:
            description: GetBackups lists the []Backup of all volumes with that name in the repository, the oldest first.
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: '#/components/schemas/Backup'
                                type: array
                        application/yaml:
                            schema:
                                items:
                                    $ref: '#/components/schemas/Backup'
                                type: array
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: GetBackups lists the []Backup of all volumes with that name in the repository, the oldest first
        post:
            description: TakeBackup backs up a volume at once, and the other volumes of its jail that declare a backup. The response is the []Backup that were made. With ?retry=true it only repeats a scheduled backup that has failed, and responds with its error or an empty list. That backup outlasts the request.
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: '#/components/schemas/Backup'
                                type: array
                        application/yaml:
                            schema:
                                items:
                                    $ref: '#/components/schemas/Backup'
                                type: array
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: TakeBackup backs up a volume at once, and the other volumes of its jail that declare a backup
    /volumes/{name}/backups/find:
        post:
            description: FindBackups is GetBackups for a volume without a backup plan on the host, or for AllVolumes.
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: '#/components/schemas/Backup'
                                type: array
                        application/yaml:
                            schema:
                                items:
                                    $ref: '#/components/schemas/Backup'
                                type: array
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: FindBackups is GetBackups for a volume without a backup plan on the host, or for AllVolumes
    /volumes/{name}/backups/restore:
        post:
            description: RestoreBackup fills a volume from the backup ?backup=, or from the latest one of the volume ?from=, which is by default itself. A volume that exists or was lost keeps its identity. Any other is new, and leaves the original alone, unless ?takeOver=true. ?replace=true allows existing data to be replaced by the latest backup, or by that of another volume, and ?allowUnencrypted=true a dataset without encryption. The response is a Recovered. With a lost volume, a control plane also restores those that must be on the same node, and then starts their jails there. ?backup= may then be repeated, and each ?startEmpty= names a volume whose data is discarded. It sends the node the lowest ?epoch=.
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Recovered'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Recovered'
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: RestoreBackup fills a volume from the backup ?backup=, or from the latest one of the volume ?from=, which is by default itself
    /volumes/{name}/backups/verify:
        post:
            description: VerifyBackup restores the latest backups of a jail's volumes into a temporary copy of the jail without a network, and waits for its readiness probe for the duration ?wait=. The response is the []Backup that were used.
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: '#/components/schemas/Backup'
                                type: array
                        application/yaml:
                            schema:
                                items:
                                    $ref: '#/components/schemas/Backup'
                                type: array
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: VerifyBackup restores the latest backups of a jail's volumes into a temporary copy of the jail without a network, and waits for its readiness probe for the duration ?wait=
    /volumes/{name}/owner:
        put:
            description: SetVolumeOwner hands a volume over to the owner in ?owner=, which is host or cluster. No jail may declare the volume meanwhile. The response is a HandedOver.
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/HandedOver'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/HandedOver'
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: SetVolumeOwner hands a volume over to the owner in ?owner=, which is host or cluster
    /volumes/{name}/promote:
        post:
            description: ""
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/VolumeIdentity'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/VolumeIdentity'
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: ""
    /volumes/{name}/restore:
        post:
            description: RestoreVolume restores all volumes of the snapshot ?snapshot=, or with ?only=true only this one. Their jails are stopped meanwhile. The response is Restored.
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Restored'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Restored'
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: RestoreVolume restores all volumes of the snapshot ?snapshot=, or with ?only=true only this one
    /volumes/{name}/snapshots:
        delete:
            description: DeleteSnapshot destroys the snapshot ?snapshot= of all its volumes. The response is that Snapshot.
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Snapshot'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Snapshot'
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: DeleteSnapshot destroys the snapshot ?snapshot= of all its volumes
        get:
            description: GetSnapshots lists the []Snapshot that have a volume, the oldest first.
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: '#/components/schemas/Snapshot'
                                type: array
                        application/yaml:
                            schema:
                                items:
                                    $ref: '#/components/schemas/Snapshot'
                                type: array
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: GetSnapshots lists the []Snapshot that have a volume, the oldest first
        post:
            description: TakeSnapshot captures a volume, and at the same instant all other volumes of its jails. The response is Taken. ?maxPause= takes a duration, and limits the pause of the jails.
            parameters:
                - in: path
                  name: name
                  required: true
                  schema:
                    type: string
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Taken'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Taken'
                    description: See the description of the endpoint
                default:
                    content:
                        application/json:
                            schema:
                                $ref: '#/components/schemas/Error'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Error'
                    description: An error
            summary: TakeSnapshot captures a volume, and at the same instant all other volumes of its jails
servers:
    - url: http://keel
