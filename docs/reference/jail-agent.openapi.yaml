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
                    description: Address is the jail's IP address, without the prefix length.
                    type: string
                advice:
                    description: Advice describes something that works, but has a drawback. Unlike a Warning, Advice needs no action.
                    type: string
                backoff:
                    $ref: '#/components/schemas/Backoff'
                blocked:
                    description: Blocked is true if the jail is not ready because another firewall drops the traffic to the jail's ports, or because one of the jail's volumes needs an operator's attention.
                    type: boolean
                changed:
                    description: true if the stored record or the host has changed
                    type: boolean
                failedUpdate:
                    description: FailedUpdate explains why the last update failed, and says whether the update was rolled back. The next apply clears this field.
                    type: string
                gateway:
                    description: Gateway is only set for a jail with hostNetwork. It is the address at which other jails reach this jail.
                    type: string
                hasFailedOutput:
                    description: HasFailedOutput is true if the agent has kept the last lines of the version that FailedUpdate is about.
                    type: boolean
                imageDigest:
                    description: ImageDigest identifies the OCI image. It is empty for a base image.
                    type: string
                lastError:
                    description: LastError is the error of the last attempt to reconcile the jail, in one line. It is empty if that attempt succeeded.
                    type: string
                lastExit:
                    $ref: '#/components/schemas/Exit'
                    description: LastExit describes the most recent exit of the command that the agent knows of.
                limits:
                    $ref: '#/components/schemas/Limits'
                message:
                    description: Message explains why the jail is not ready. If the cause is an error, see LastError instead.
                    type: string
                monitoring:
                    description: Monitoring is true until a new version has passed its probes for the whole monitor period. The jail may become Ready before that period ends.
                    type: boolean
                name:
                    type: string
                node:
                    description: Node is only set by a control plane.
                    type: string
                observedSince:
                    description: ObservedSince is when the agent started.
                    format: date-time
                    type: string
                oomKills:
                    description: OOMKills is the number of processes that were killed at the memory limit since the jail last started. It is only set on Linux.
                    type: integer
                phase:
                    type: string
                pid:
                    description: PID is the process ID of the jail's command, as the host sees it.
                    type: integer
                progressing:
                    description: Progressing is true while the agent is carrying out a change, for example while it pulls an image or stops an outdated command.
                    type: boolean
                pullFailed:
                    description: PullFailed is true if LastError comes from pulling the image, or from a missing base image.
                    type: boolean
                ready:
                    description: Ready is true if the declared command passes its readiness probe. Without a probe, Ready is true once the command has been running for the agent's min-ready time.
                    type: boolean
                record:
                    $ref: '#/components/schemas/Record'
                refusals:
                    description: 'Refusals describes the connections of the jail that isolation has refused recently, and how to allow them. A refusal is not a problem in itself: a late answer to a client that has given up causes one too.'
                    type: string
                restarts:
                    description: Restarts is the number of times that the command was restarted since ObservedSince.
                    type: integer
                rootData:
                    description: RootData lists the VOLUME paths of the image to which a replica without volumes has written. The data is in the replica's root, so the control plane refuses an update that would delete it.
                    items:
                        type: string
                    type: array
                running:
                    description: Running is true if the jail's command is running. It is also false if the state is unknown, so check Phase too.
                    type: boolean
                stale:
                    description: Stale is true if Ready is false only because the agent has no recent observation of the jail, for example after the agent was paused.
                    type: boolean
                startedAt:
                    format: date-time
                    type: string
                steps:
                    items:
                        $ref: '#/components/schemas/Step'
                    type: array
                unhealthy:
                    description: Unhealthy becomes true once a readiness probe with the schedule Docker has used up its retries. It remains true until the probe succeeds again.
                    type: boolean
                volumes:
                    items:
                        $ref: '#/components/schemas/MountedState'
                    type: array
                waiting:
                    description: Waiting is true while the latest spec waits for a dependency. An earlier version of the jail may still be running.
                    type: boolean
                warning:
                    description: Warning describes a problem that prevents the jail from doing its job, or from keeping its data.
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
                    description: Delay is how many seconds the agent will wait if the next attempt fails too.
                    type:
                        - integer
                        - "null"
                retry_in_secs:
                    description: RetryIn is the time until the next attempt, in seconds.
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
                at:
                    type: string
                dump:
                    $ref: '#/components/schemas/Dump'
                    description: Dump is true if the backup contains the output of a dump command instead of the volume's files.
                every:
                    type: string
                exclude:
                    items:
                        type: string
                    type: array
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
            description: A Comparison is the response to DiffJail and the other diff endpoints. It lists the declared and the observed fields of an object, and the steps that applying the document would take.
            properties:
                conflict:
                    description: Conflict is the error message with which PutJail would return status 409. It is empty if there is no conflict.
                    type: string
                declared:
                    items:
                        $ref: '#/components/schemas/Field'
                    type: array
                failure:
                    description: Failure is the error message with which PutJail would return status 507, or with which reconciling is already known to fail. It is empty if no failure is expected.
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
                database:
                    type: string
                restore:
                    items:
                        type: string
                    type: array
            required: []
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
            description: An Error is the body of a response with status 400 or higher. The message names the object, and says what is wrong and what to do.
            properties:
                error:
                    type: string
            required:
                - error
            type: object
        Exec:
            description: 'Exec is the body of an ExecJail request. The request must also have the headers "Connection: Upgrade" and "Upgrade: keel-exec".'
            properties:
                command:
                    description: Command is the program to run, and its arguments. For a jail on standby, an empty Command runs the jail's own command.
                    items:
                        type: string
                    type: array
                dir:
                    description: Dir is the working directory. The default is the working directory of the jail's command.
                    type: string
                env:
                    description: Env lists additional environment variables, as NAME=VALUE.
                    items:
                        type: string
                    type: array
                terminal:
                    $ref: '#/components/schemas/Terminal'
                    description: Terminal describes the client's terminal. If it is omitted, the command gets no terminal.
                user:
                    description: User is USER[:GROUP] in the jail, by name or ID. The default is the user of the jail's command.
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
                    description: Code is the exit status. It is nil if the status is unknown, which the agent treats as a failure.
                    type:
                        - integer
                        - "null"
                output:
                    description: Output holds the last lines that the command wrote. It is empty if the spec has sensitive values.
                    type: string
                ranSeconds:
                    description: RanSeconds is how long the command ran at most, or nil if that is unknown.
                    type: integer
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
            description: A Field is one declared or observed value in a Comparison. Value is nil, a string, a bool, an integer or a list of strings. At most one of Unknown and Skip is set.
            properties:
                kind:
                    description: Kind classifies the reason in Unknown for programs, such as "timeout".
                    type: string
                note:
                    description: Note is set on an observed field that cannot be changed. It explains why the agent does not correct the drift.
                    type: string
                path:
                    items:
                        type: string
                    type: array
                skip:
                    description: Skip is the reason why a declared value is not compared.
                    type: string
                unknown:
                    description: Unknown says why an observed value could not be determined.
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
            description: HandedOver is the response to SetVolumeOwner. It says whether the volume's owner has changed.
            properties:
                changed:
                    description: false if the volume already had that owner
                    type: boolean
            required:
                - changed
            type: object
        Host:
            description: 'A Host is the response to GetHost: the host''s disk space, and the agent''s settings that local clients need.'
            properties:
                disconnected:
                    description: Disconnected is only set on a node of a cluster that has lost its control plane. It says since when, and why.
                    type: string
                free:
                    type: integer
                lacksInodes:
                    description: LacksInodes is true if the file system has hardly any inodes left, so that new files fail despite free space.
                    type: boolean
                lowSpace:
                    description: LowSpace is the value of the agent's low-disk-space setting in bytes, or 0 if the default applies.
                    type: integer
                private:
                    description: Private lists the agent's own directories, which contain the files that jails write to their volumes.
                    items:
                        type: string
                    type: array
                restrict:
                    description: 'Restrict is the value of the agent''s restrict setting: cluster, all or none. The setting says whose jails may use only the paths, devices, capabilities and sysctls that the agent allows.'
                    type: string
                size:
                    description: Size is the sum of the used and the free space, in bytes. It excludes space that is reserved for root.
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
                imported:
                    description: Imported is true if the image comes from keel image import, and not from a registry.
                    type: boolean
                jails:
                    description: the jails that use it
                    items:
                        type: string
                    type: array
                name:
                    description: empty if the tag has moved to another image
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
                refused:
                    type: boolean
            required:
                - lastError
            type: object
        JailStatus:
            description: A JailStatus is the state of a jail as the agent last observed it. keel get jails prints it.
            properties:
                address:
                    description: Address is the jail's IP address, without the prefix length.
                    type: string
                advice:
                    description: Advice describes something that works, but has a drawback. Unlike a Warning, Advice needs no action.
                    type: string
                backoff:
                    $ref: '#/components/schemas/Backoff'
                blocked:
                    description: Blocked is true if the jail is not ready because another firewall drops the traffic to the jail's ports, or because one of the jail's volumes needs an operator's attention.
                    type: boolean
                failedUpdate:
                    description: FailedUpdate explains why the last update failed, and says whether the update was rolled back. The next apply clears this field.
                    type: string
                gateway:
                    description: Gateway is only set for a jail with hostNetwork. It is the address at which other jails reach this jail.
                    type: string
                hasFailedOutput:
                    description: HasFailedOutput is true if the agent has kept the last lines of the version that FailedUpdate is about.
                    type: boolean
                imageDigest:
                    description: ImageDigest identifies the OCI image. It is empty for a base image.
                    type: string
                lastError:
                    description: LastError is the error of the last attempt to reconcile the jail, in one line. It is empty if that attempt succeeded.
                    type: string
                lastExit:
                    $ref: '#/components/schemas/Exit'
                    description: LastExit describes the most recent exit of the command that the agent knows of.
                limits:
                    $ref: '#/components/schemas/Limits'
                message:
                    description: Message explains why the jail is not ready. If the cause is an error, see LastError instead.
                    type: string
                monitoring:
                    description: Monitoring is true until a new version has passed its probes for the whole monitor period. The jail may become Ready before that period ends.
                    type: boolean
                name:
                    type: string
                node:
                    description: Node is only set by a control plane.
                    type: string
                observedSince:
                    description: ObservedSince is when the agent started.
                    format: date-time
                    type: string
                oomKills:
                    description: OOMKills is the number of processes that were killed at the memory limit since the jail last started. It is only set on Linux.
                    type: integer
                phase:
                    type: string
                pid:
                    description: PID is the process ID of the jail's command, as the host sees it.
                    type: integer
                progressing:
                    description: Progressing is true while the agent is carrying out a change, for example while it pulls an image or stops an outdated command.
                    type: boolean
                pullFailed:
                    description: PullFailed is true if LastError comes from pulling the image, or from a missing base image.
                    type: boolean
                ready:
                    description: Ready is true if the declared command passes its readiness probe. Without a probe, Ready is true once the command has been running for the agent's min-ready time.
                    type: boolean
                record:
                    $ref: '#/components/schemas/Record'
                refusals:
                    description: 'Refusals describes the connections of the jail that isolation has refused recently, and how to allow them. A refusal is not a problem in itself: a late answer to a client that has given up causes one too.'
                    type: string
                restarts:
                    description: Restarts is the number of times that the command was restarted since ObservedSince.
                    type: integer
                rootData:
                    description: RootData lists the VOLUME paths of the image to which a replica without volumes has written. The data is in the replica's root, so the control plane refuses an update that would delete it.
                    items:
                        type: string
                    type: array
                running:
                    description: Running is true if the jail's command is running. It is also false if the state is unknown, so check Phase too.
                    type: boolean
                stale:
                    description: Stale is true if Ready is false only because the agent has no recent observation of the jail, for example after the agent was paused.
                    type: boolean
                startedAt:
                    format: date-time
                    type: string
                unhealthy:
                    description: Unhealthy becomes true once a readiness probe with the schedule Docker has used up its retries. It remains true until the probe succeeds again.
                    type: boolean
                volumes:
                    items:
                        $ref: '#/components/schemas/MountedState'
                    type: array
                waiting:
                    description: Waiting is true while the latest spec waits for a dependency. An earlier version of the jail may still be running.
                    type: boolean
                warning:
                    description: Warning describes a problem that prevents the jail from doing its job, or from keeping its data.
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
                    description: NotEnforced says why the host does not enforce the CPU and memory limits. It is empty if they are enforced.
                    type: string
                quotaNotEnforced:
                    description: QuotaNotEnforced says why the host does not enforce the size limits of the root file system and the volumes. It is empty if they are enforced.
                    type: string
                softMemory:
                    description: SoftMemory is true if the host pages out the jail's memory at the limit, instead of killing a process.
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
            description: MountedState says whether one volume of a jail is mounted. Mounted is also false if the state is unknown.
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
            description: Progress is the state of an image pull. The last Progress in a stream has Done or Error set.
            properties:
                complete:
                    description: the compressed bytes downloaded so far
                    type: integer
                digest:
                    type: string
                done:
                    type: boolean
                error:
                    type: string
                exposure:
                    description: Exposure is like [Verdict.Exposure], for a node of a cluster that would run the object.
                    type: string
                for:
                    description: For is the ID of the object that needs the image, such as jail/db. It is only set by PullSet.
                    type: string
                reason:
                    description: Reason classifies Error as an HTTP status. It is only set by PullSet.
                    type: integer
                total:
                    type: integer
            required:
                - complete
                - digest
                - total
            type: object
        Pruned:
            description: Pruned is the response to PruneImages. It describes what was removed.
            properties:
                images:
                    description: Images lists the removed images by name, or by digest if an image had no name.
                    items:
                        type: string
                    type: array
                partialBytes:
                    description: PartialBytes is the size of the unfinished downloads that were removed.
                    type: integer
            required:
                - partialBytes
            type: object
        Receiver:
            description: A Receiver is a temporary registry on the host's loopback interface, which speaks plain HTTP. See ReceiveImage.
            properties:
                address:
                    description: such as 127.0.0.1:7626
                    type: string
                password:
                    description: for basic authentication, with any user name
                    type: string
            required:
                - address
                - password
            type: object
        Record:
            description: 'A Record is the desired state of a jail as the agent has stored it: the spec, and whether the jail is stopped or being deleted. Spec is nil if the record is unreadable.'
            properties:
                deleting:
                    type: boolean
                spec:
                    $ref: jail.schema.json
                stopped:
                    description: true after keel stop
                    type: boolean
            required:
                - deleting
            type: object
        Recovered:
            description: Recovered is the response to RestoreBackup. It says which backups were restored on which node, and which jails can now start.
            properties:
                jails:
                    description: Jails lists the jails that were waiting for the restored volumes. It is only set in a cluster.
                    items:
                        type: string
                    type: array
                node:
                    description: only set in a cluster
                    type: string
                volumes:
                    items:
                        $ref: '#/components/schemas/RecoveredVolume'
                    type: array
            required:
                - volumes
            type: object
        RecoveredVolume:
            description: A RecoveredVolume is a volume that has been restored from a backup.
            properties:
                added:
                    description: Added is true if an existing library has only got the files that it lacked.
                    type: boolean
                backup:
                    $ref: '#/components/schemas/Backup'
                deferred:
                    description: Deferred is true if the backup will only be loaded when the volume's jail starts. For example, a dump can only be loaded by a command in the running jail.
                    type: boolean
                identity:
                    $ref: '#/components/schemas/VolumeIdentity'
                    description: Identity is the identity of the restored volume. Its ID equals the Series of the backup, unless the backup was restored into a different volume.
                kept:
                    description: Kept is the name of the snapshot that holds the replaced content. It is empty if no content was replaced.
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
        Rejection:
            description: A Rejection is a version of a jail that was rolled back, and that Keel does not deploy again by itself.
            properties:
                failure:
                    type: string
                jail:
                    type: string
                release:
                    type: integer
            required:
                - jail
                - release
            type: object
        Release:
            description: A Release is the status of one deployment of a Compose application on a single host, which the agent can roll back as a whole.
            properties:
                acknowledged:
                    description: Acknowledged is true if an operator has acknowledged the rollback, or has asked for it and it has succeeded.
                    type: boolean
                automatic:
                    description: Automatic is true if the agent rolls the release back by itself when it fails.
                    type: boolean
                dataRestored:
                    description: DataRestored is true if all those volumes were restored, by an update trial or on request.
                    type: boolean
                earlierSnapshot:
                    description: EarlierSnapshot is the snapshot from before an earlier release that has failed or was not judged, and that may have damaged the data in Snapshot already.
                    type: string
                failure:
                    description: Failure says why the release was rolled back. It is empty if an operator asked for the rollback.
                    type: string
                guarded:
                    description: Guarded lists the changed jails whose failure makes an automatic release fail.
                    items:
                        type: string
                    type: array
                keptAccess:
                    description: KeptAccess lists the Ingresses for which a finished rollback has kept the release's stricter access rules.
                    items:
                        type: string
                    type: array
                libraries:
                    description: Libraries lists the volumes and directories that the snapshot leaves out on purpose, and is set like SnapshotBytes.
                    items:
                        type: string
                    type: array
                number:
                    type: integer
                problems:
                    description: Problems contains one sentence for each thing that did not work after a finished rollback.
                    items:
                        type: string
                    type: array
                rejections:
                    description: Rejections lists the versions that unattended updates have rejected, and that no operator has acknowledged.
                    items:
                        $ref: '#/components/schemas/Rejection'
                    type: array
                restored:
                    description: Restored lists the jails that a finished rollback has returned to their previous versions.
                    items:
                        type: string
                    type: array
                sites:
                    description: Sites lists the jails behind an Ingress that answered a visitor's request before the release.
                    items:
                        type: string
                    type: array
                snapshot:
                    description: Snapshot names the snapshot that was taken before the release, if there is one.
                    type: string
                snapshotBytes:
                    description: SnapshotBytes is the disk space that the snapshot has taken. Only a request that begins a release gets it.
                    type: integer
                state:
                    type: string
                stateful:
                    description: Stateful lists the changed jails that an automatic rollback would leave on the new version, because they have data. After a rollback, it lists those that were found on the new version.
                    items:
                        type: string
                    type: array
                stopped:
                    description: Stopped lists the jails that the release has added, and that its rollback has stopped.
                    items:
                        type: string
                    type: array
                unattended:
                    description: Unattended is true for a release of keel compose update.
                    type: boolean
                uncovered:
                    description: Uncovered lists the other paths of the host that the snapshot lacks, and is set like SnapshotBytes.
                    items:
                        type: string
                    type: array
                updated:
                    description: Updated is when the latest release that was not rolled back began. It is zero if there is no such release.
                    format: date-time
                    type: string
                volumes:
                    description: Volumes lists the volumes in Snapshot.
                    items:
                        type: string
                    type: array
                waiting:
                    description: Waiting says what keeps an automatic release from passing. It is empty if the versions that are stored so far have passed.
                    type: string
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
                    description: Kept is the name of the snapshot that holds the replaced content. It is empty for a new volume.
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
            description: A Rollback is the body of a RollBackRelease request, with which an operator undoes a deployment of an application.
            properties:
                restoreAccess:
                    description: RestoreAccess also restores the previous access rules of the Ingresses, even if they admit more visitors.
                    type: boolean
                restoreData:
                    description: RestoreData also restores the volumes from the snapshot before the release.
                    type: boolean
                snapshot:
                    description: Snapshot chooses the snapshot for RestoreData. It is required if the Release has an EarlierSnapshot.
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
                    description: Error says why the Secret's values cannot be read. It is empty if they are readable.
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
                    description: Outdated lists the workloads in UsedBy that run with earlier values of the Secret, for example after a rollback.
                    items:
                        type: string
                    type: array
                usedBy:
                    description: UsedBy lists the objects that refer to the Secret, such as jail/db or service/web.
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
                updateHTTPGet:
                    $ref: '#/components/schemas/HTTPGetAction'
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
                    description: Compare asks CheckSet to include a Comparison in each Verdict.
                    type: boolean
                ingress:
                    description: Ingress is the ID of any one of the Ingresses that the client will apply, or empty if there are none. If it is set, PullSet also pulls the nginx image, which all Ingresses need.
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
                    description: Leaving lists the IDs of the objects that the client will delete before it applies the documents.
                    items:
                        type: string
                    type: array
                noSnapshot:
                    description: NoSnapshot tells BeginRelease to take no snapshot.
                    type: boolean
                onlyImages:
                    description: OnlyImages tells PullSet that the client only wants the images, and will not apply the documents.
                    type: boolean
                recreate:
                    description: Recreate lists the IDs of the documents that will be sent with ?recreate=true.
                    items:
                        type: string
                    type: array
                retry:
                    description: Retry allows the versions that an earlier release of the application has rolled back. In a cluster, it also allows a halted update to resume.
                    type: boolean
                secrets:
                    items:
                        $ref: secret.schema.json
                    type: array
                services:
                    items:
                        $ref: '#/components/schemas/Service'
                    type: array
                start:
                    description: Start is true if the Jails will be sent with ?start=true.
                    type: boolean
                unattended:
                    description: Unattended tells CheckSet that the client will call BeginUnattendedRelease.
                    type: boolean
            required: []
            type: object
        Snapshot:
            description: A Snapshot is the state of one or more volumes at one instant.
            properties:
                cause:
                    description: manual, before-restore, before-release, before-update or failed-update
                    type: string
                created:
                    format: date-time
                    type: string
                name:
                    description: Name consists of the time in UTC and the cause, such as 20261226-170102-manual.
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
            description: A Step is one action that the agent took, or would take.
            properties:
                error:
                    type: string
                result:
                    description: 'Result is the outcome, as in the output of keel apply: "changed", "unchanged", "would change", "undone", "skipped", "noted", "refused" or "failed".'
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
                    description: manual, before-restore, before-release, before-update or failed-update
                    type: string
                created:
                    format: date-time
                    type: string
                name:
                    description: Name consists of the time in UTC and the cause, such as 20261226-170102-manual.
                    type: string
                pauseSeconds:
                    description: PauseSeconds is how long the jails were paused. It is 0 if no jail was paused.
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
                    description: the value of $TERM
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
        UpdateNote:
            description: An UpdateNote is the body of a NoteUpdate request.
            properties:
                application:
                    description: Application is empty if an unattended update has failed before it knew the name. The note then applies to the applications that were deployed from Directory.
                    type: string
                claimed:
                    description: Claimed is the name under which keel status shows a refusal if Directory is not that of an application.
                    type: string
                directory:
                    type: string
                manual:
                    description: Manual is true if an operator has deployed the application from Directory.
                    type: boolean
                origin:
                    description: Origin is the project's directory, once an unattended update has made sure that the application was deployed from there. It is Directory or below it. The agent records Origin, which it may not know yet, or by another path.
                    type: string
                pulling:
                    description: Pulling is true if an unattended update is about to merge new commits into the Git checkout at Directory. The note then applies to all applications in that checkout.
                    type: boolean
                refusal:
                    description: Refusal says why an unattended update could not begin.
                    type: string
                unpulled:
                    description: Unpulled is like Pulling, but says that those commits were taken back.
                    type: boolean
            required:
                - directory
            type: object
        UpdateTrial:
            properties:
                minReadySeconds:
                    type: integer
                progressDeadlineSeconds:
                    type: integer
            required: []
            type: object
        Updates:
            description: Updates is what the agent knows about the unattended updates of one application.
            properties:
                application:
                    type: string
                checked:
                    description: Checked is when keel compose update last ran. It is zero if the command has never run.
                    format: date-time
                    type: string
                directory:
                    description: Directory is the project directory of the last keel compose up, with symlinks resolved. An unattended update must come from the same directory.
                    type: string
                refusal:
                    description: Refusal says why the last keel compose update could not begin. It is empty if that update has begun, or had nothing to do.
                    type: string
                unreviewed:
                    description: Unreviewed is true if an unattended update has pulled commits into Directory, and neither an update nor an operator has deployed them since.
                    type: boolean
            required:
                - application
                - directory
            type: object
        Usage:
            description: Usage describes the resources that a jail consumes. A nil value means that the amount is unknown.
            properties:
                cores:
                    description: Cores is the recent CPU usage. A value of 1 means that the jail kept one core fully busy.
                    type:
                        - number
                        - "null"
                cpuSeconds:
                    description: CPUSeconds is the total CPU time that the jail has used. The count may restart from zero when the jail restarts.
                    type:
                        - number
                        - "null"
                error:
                    description: Error says why some of the values are unknown.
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
                    description: RootBytes is the disk space used by the data that the jail has written to its root file system.
                    type:
                        - integer
                        - "null"
                volumeBytes:
                    description: VolumeBytes is the disk space used by the jail's volumes, excluding directories of the host.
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
            description: 'A Verdict is the dry-run result for one document of a Set: whether the server would refuse the document, and what would change.'
            properties:
                comparison:
                    $ref: '#/components/schemas/Comparison'
                exposure:
                    description: Exposure, if set, explains how a new published port would bypass the host's firewall. The server accepts such a document, because a rollback or a recovery may need it, so the client decides. Only an agent sets this field.
                    type: string
                id:
                    type: string
                imageVolumes:
                    description: ImageVolumes lists the paths that the image declares with VOLUME. It is only set by a control plane that has resolved the image.
                    items:
                        type: string
                    type: array
                keepsRunning:
                    description: KeepsRunning is true if the jail is running, and applying the document would neither restart nor replace it. Only an agent sets this field.
                    type: boolean
                reason:
                    description: Reason is the HTTP status with which the server would refuse the document.
                    type: integer
                refusal:
                    description: Refusal is the error with which the server would refuse the document. It is empty if the server would accept the document.
                    type: string
                rejected:
                    description: Rejected is true if the client must leave the jail as it is, and must not start it, because the document is a version that was rolled back. Warning explains that.
                    type: boolean
                unchanged:
                    description: Unchanged is true if applying the document would not change the jail's stored record. Only an agent sets this field.
                    type: boolean
                warning:
                    description: Warning is something that the operator should know before the document is stored. It may be empty.
                    type: string
            required:
                - id
            type: object
        Volume:
            description: A Volume is the status of a volume, which is storage on the host that outlives the jails that use it.
            properties:
                backup:
                    $ref: '#/components/schemas/Backup'
                    description: Backup is the state of the volume's backups. It is only set if the volume has a backup plan.
                create:
                    type: boolean
                group:
                    type: string
                hostPath:
                    type: string
                library:
                    type: boolean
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
                    description: the quota in bytes, or 0 for no quota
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
                    description: Epoch begins at 1, and increases whenever another copy takes over. Only the copy with the highest epoch may be used.
                    type: integer
                id:
                    description: ID is the same for all copies and backups of one volume. It is empty if the ID is not known yet.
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
            description: LockApplication acquires the advisory lock of an application, and holds it until the client closes the connection. Status 409 means that another client holds the lock.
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
            summary: LockApplication acquires the advisory lock of an application, and holds it until the client closes the connection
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
            description: BeginRelease records what a Set is about to change, and the versions that a rollback would restore. The response is one line of JSON with the Release, whose number is 0 if there is nothing to record. The connection then remains open. If the client closes the connection before it calls CompleteRelease, an automatic release is rolled back. Status 409 means that the Set repeats a release that was rolled back; set Set.Retry to allow that. Before a jail with data gets another image, the agent takes a snapshot of the application's volumes, unless Set.NoSnapshot is true.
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
            summary: BeginRelease records what a Set is about to change, and the versions that a rollback would restore
    /applications/{name}/release/acknowledge:
        post:
            description: AcknowledgeRelease records that an operator knows of the application's failed and refused updates, so that they are no longer reported as problems. The rejected versions remain rejected.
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
            summary: AcknowledgeRelease records that an operator knows of the application's failed and refused updates, so that they are no longer reported as problems
    /applications/{name}/release/complete:
        post:
            description: CompleteRelease records that all documents of the latest release are stored. The response is the Release. The agent then judges an automatic release without the client.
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
            description: RollBackRelease begins to roll back the latest release. The body is a Rollback, and the response is the Release. Status 409 means that nothing is left to roll back, or that a previous image or the snapshot is missing. In these cases, nothing is changed.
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
    /applications/{name}/release/unattended:
        post:
            description: BeginUnattendedRelease is like BeginRelease, but takes a snapshot before any change, and fails if that would lack some of the data. The release is always automatic. Status 409 means that the release needs an operator, for example because the Set has a version that was rolled back, or would gain access to the host.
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
            summary: BeginUnattendedRelease is like BeginRelease, but takes a snapshot before any change, and fails if that would lack some of the data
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
            description: GetImages lists the images on the host. The response is an []Image, sorted by name. The agent queries the host before it responds.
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
            summary: GetImages lists the images on the host
    /images/{name}:
        delete:
            description: DeleteImage removes an image by name or digest. Status 409 means that a jail uses the image.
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
            description: ImportImage imports an image from the archive in the request body. The agent responds with status 200 once the archive is unpacked.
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
            summary: ImportImage imports an image from the archive in the request body
    /images/{name}/pull:
        post:
            description: PullImage pulls an image. The response is a stream of Progress, one JSON value per line. With ?replace=true, it also replaces an image that was built or imported under that name. With ?digest=, it pulls that version, and stores it under the name.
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
    /images/{name}/receive:
        post:
            description: ReceiveImage opens a registry on loopback, to which a builder can push one image. That image gets the name in the path. The response is a Receiver in JSON. The registry is open until the client closes the connection.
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
                                $ref: '#/components/schemas/Receiver'
                        application/yaml:
                            schema:
                                $ref: '#/components/schemas/Receiver'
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
            summary: ReceiveImage opens a registry on loopback, to which a builder can push one image
    /images/prune:
        post:
            description: PruneImages removes unfinished downloads, and the pulled images that no jail uses. The response is a Pruned.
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
            summary: PruneImages removes unfinished downloads, and the pulled images that no jail uses
    /ingresses:
        get:
            description: GetIngresses lists all Ingresses. The response is a []clusterapi.Ingress.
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
            summary: GetIngresses lists all Ingresses
    /ingresses/{name}:
        delete:
            description: DeleteIngress deletes an Ingress. The response is a clusterapi.Change.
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
            summary: DeleteIngress deletes an Ingress
        get:
            description: GetIngress returns the status of one Ingress. The response is a clusterapi.Ingress.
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
            summary: GetIngress returns the status of one Ingress
        put:
            description: PutIngress stores a document of kind Ingress. The response is a clusterapi.Change.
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
            summary: PutIngress stores a document of kind Ingress
    /ingresses/{name}/diff:
        post:
            description: DiffIngress compares a document with the stored Ingress, without changing anything. The response is a Comparison.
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
            summary: DiffIngress compares a document with the stored Ingress, without changing anything
    /jails:
        get:
            description: GetJails lists all jails. The response is a []JailStatus, sorted by name.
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
            summary: GetJails lists all jails
    /jails/{name}:
        delete:
            description: DeleteJail deletes a jail, but keeps its volumes. Status 200 means that the jail is gone. Status 202 means that the agent is still deleting the jail, and the response is then a JailStatus. The agent responds within ResponseTimeout.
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
            summary: DeleteJail deletes a jail, but keeps its volumes
        get:
            description: GetJail returns the JailStatus of one jail.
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
            summary: GetJail returns the JailStatus of one jail
        put:
            description: PutJail stores a document of kind Jail, and reconciles the jail once. The response is an Applied. The status is 200 if the jail is as declared, or 202 if the document is stored but the agent is still working on the jail (see LastError). The agent responds within ResponseTimeout, even if reconciling takes longer. Nothing is stored if the status is 400 (the document is invalid), 409 (an immutable field would change, or another jail has the address), 503 (the agent is busy) or 507 (the jail does not fit on the host). With ?recreate=true, immutable fields may change, and the image's tag is resolved again.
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
            summary: PutJail stores a document of kind Jail, and reconciles the jail once
    /jails/{name}/diff:
        post:
            description: DiffJail compares a document of kind Jail with the host, without changing anything. The response is a Comparison. The jail need not exist. The agent responds within ResponseTimeout.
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
            summary: DiffJail compares a document of kind Jail with the host, without changing anything
    /jails/{name}/exec:
        post:
            description: ExecJail runs a command in a jail that is running or keeps crashing. The body is an Exec. After the response with status 101, the connection carries Frames. Status 409 means that the jail is stopped, or has not been created yet.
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
            summary: ExecJail runs a command in a jail that is running or keeps crashing
    /jails/{name}/logs:
        get:
            description: GetLogs returns the output of the jail's command as text/plain, oldest line first. With ?follow=true, the response continues until the client closes the connection. With ?tail=N, the response starts with the last N lines. ?since= takes a duration or an RFC 3339 time, and omits earlier lines. With ?timestamps=true, each line begins with its time. With ?failedUpdate=true, the response contains only the last lines of the version whose update has failed (see failedUpdate in the jail's status).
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
            summary: GetLogs returns the output of the jail's command as text/plain, oldest line first
    /jails/{name}/restart:
        post:
            description: RestartJail stops a jail and starts it again. The response is the same as for PutJail.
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
            description: SignalJail sends a signal to the command of a jail. ?signal= names the signal, such as SIGHUP.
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
            summary: SignalJail sends a signal to the command of a jail
    /jails/{name}/start:
        post:
            description: StartJail starts a jail that was stopped, or whose command has finished. The response is the same as for PutJail.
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
            summary: StartJail starts a jail that was stopped, or whose command has finished
    /jails/{name}/stop:
        post:
            description: StopJail stops a jail. The jail remains stopped until StartJail, even across reboots. The response is the same as for PutJail.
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
            summary: StopJail stops a jail
    /secrets:
        get:
            description: GetSecrets lists all Secrets. The response is a []SecretStatus, sorted by name.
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
            summary: GetSecrets lists all Secrets
    /secrets/{name}:
        delete:
            description: DeleteSecret deletes a Secret. Status 409 means that a jail refers to the Secret.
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
            description: GetSecret returns the SecretStatus of one Secret.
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
            summary: GetSecret returns the SecretStatus of one Secret
        put:
            description: PutSecret stores a document of kind Secret, and begins to restart the jails whose values have changed. The response is a SecretChange. Status 409 means that a jail could not run with the new Secret, for example because a key that the jail refers to is missing.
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
            description: DiffSecret compares a document with the stored Secret, without changing anything. The response is a Comparison. The Secret need not exist.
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
            summary: DiffSecret compares a document with the stored Secret, without changing anything
    /sets/check:
        post:
            description: CheckSet checks whether the Jails and Services of a Set would be accepted, without changing anything. The check assumes that the Set's Secrets are stored, that the objects in Leaving are deleted, and that the documents are then applied in order. The response is a []Verdict.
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
            summary: CheckSet checks whether the Jails and Services of a Set would be accepted, without changing anything
    /sets/pull:
        post:
            description: PullSet pulls the images of a Set that are missing on the host. The response is a stream of Progress, one JSON value per line. The last value has Done or Error set. In a cluster, each node that would run a changed workload pulls the workload's image, and checks the workload's ports and permissions.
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
            summary: PullSet pulls the images of a Set that are missing on the host
    /shutdown:
        post:
            description: Shutdown begins to stop all jails gracefully. The jails start again the next time that the agent starts.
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
    /updates:
        get:
            description: GetUpdates returns an Updates for each application whose directory the agent knows, sorted by name.
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: '#/components/schemas/Updates'
                                type: array
                        application/yaml:
                            schema:
                                items:
                                    $ref: '#/components/schemas/Updates'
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
            summary: GetUpdates returns an Updates for each application whose directory the agent knows, sorted by name
        post:
            description: NoteUpdate records the outcome of keel compose up or keel compose update. The body is an UpdateNote.
            requestBody:
                content:
                    application/json:
                        schema:
                            $ref: '#/components/schemas/UpdateNote'
                    application/yaml:
                        schema:
                            $ref: '#/components/schemas/UpdateNote'
                required: true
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
            summary: NoteUpdate records the outcome of keel compose up or keel compose update
    /updates/stray:
        get:
            description: GetStrayUpdates returns an Updates for each refused update that came from the directory of no application, sorted by directory. Its Application is the name that the update has claimed.
            responses:
                "200":
                    content:
                        application/json:
                            schema:
                                items:
                                    $ref: '#/components/schemas/Updates'
                                type: array
                        application/yaml:
                            schema:
                                items:
                                    $ref: '#/components/schemas/Updates'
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
            summary: GetStrayUpdates returns an Updates for each refused update that came from the directory of no application, sorted by directory
    /usage:
        get:
            description: GetUsage measures the resources that each jail uses. The response is a []Usage, sorted by name. Measuring takes one to six seconds.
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
            summary: GetUsage measures the resources that each jail uses
    /volumes:
        get:
            description: GetVolumes lists all volumes. The response is a []Volume, sorted by name. The agent queries the host before it responds.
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
            summary: GetVolumes lists all volumes
    /volumes/{name}:
        delete:
            description: DeleteVolume destroys a volume and its data. The agent responds once the volume is gone. Status 409 means that a jail declares the volume.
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
            summary: DeleteVolume destroys a volume and its data
        get:
            description: GetVolume returns one Volume. The agent queries the host before it responds.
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
            summary: GetVolume returns one Volume
    /volumes/{name}/archive:
        get:
            description: ExportVolume returns the content of a volume as a tar archive. By default it exports the current content, and ?snapshot= selects a snapshot instead. ?maxPause= has the same meaning as for TakeSnapshot.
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
            summary: ExportVolume returns the content of a volume as a tar archive
        put:
            description: ImportVolume creates a volume from the tar archive in the request body. If the volume exists, the request fails with status 409, unless ?replace=true allows the archive to replace the volume's content. The response is a Restored. Status 400 means that the archive is damaged or unsafe.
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
            summary: ImportVolume creates a volume from the tar archive in the request body
    /volumes/{name}/backups:
        get:
            description: GetBackups lists the backups in a volume's repository that have the volume's name. That includes the backups of other volumes with the same name. The response is a []Backup, oldest first.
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
            summary: GetBackups lists the backups in a volume's repository that have the volume's name
        post:
            description: TakeBackup immediately backs up a volume, together with the other volumes of its jail that declare a backup. The response is a []Backup with the new backups. With ?retry=true, the agent only repeats a scheduled backup that has failed. The response is then the error of that backup, or an empty list on success. The repeated backup continues even if the request is cancelled.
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
            summary: TakeBackup immediately backs up a volume, together with the other volumes of its jail that declare a backup
    /volumes/{name}/backups/files:
        get:
            description: ExtractBackup returns the file or directory ?path= of a volume as a tar archive. It reads the backup ?backup=, or else the latest one.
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
            summary: ExtractBackup returns the file or directory ?path= of a volume as a tar archive
    /volumes/{name}/backups/find:
        post:
            description: FindBackups lists backups like GetBackups, but the volume needs no backup plan on the host. ?secret= names the Secret of the repository. To list the backups of all volumes, use the name _all (AllVolumes).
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
            summary: FindBackups lists backups like GetBackups, but the volume needs no backup plan on the host
    /volumes/{name}/backups/restore:
        post:
            description: RestoreBackup restores a volume from a backup. ?backup= is the ID of the backup. Without an ID, the latest backup of the volume ?from= is used, which defaults to the volume being restored. The response is a Recovered. A volume that exists or was lost keeps its identity. Any other volume is created as an independent copy, and the original is not affected. With ?takeOver=true, the new volume continues the original instead. ?replace=true is required to overwrite existing data with the latest backup, or with the backup of another volume. ?allowUnencrypted=true allows a restore into a dataset that is not encrypted. With ?directory=, a new volume is that directory of the host, which no jail has to declare yet. Without ?replace=true, a library only gets the files that it lacks. When a control plane restores a lost volume, it also restores the volumes that must be on the same node, and then starts their jails on that node. In this case ?backup= may be repeated, and each ?startEmpty= names a volume whose data is discarded. In its request to the node, the control plane adds ?epoch=, the lowest epoch that the restored copy may get.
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
            summary: RestoreBackup restores a volume from a backup
    /volumes/{name}/backups/verify:
        post:
            description: VerifyBackup tests the latest backups of a volume's jail, or of its Compose application. The agent restores the backups into temporary copies of the jails that have no outside network, and waits until the copies work. ?wait= is the longest time to wait for one, such as 5m. The response is a []Backup with the backups that were tested.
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
            summary: VerifyBackup tests the latest backups of a volume's jail, or of its Compose application
    /volumes/{name}/owner:
        put:
            description: SetVolumeOwner hands a volume over to another owner. ?owner= is the new owner, either host or cluster. The request fails if a jail declares the volume. The response is a HandedOver.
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
            summary: SetVolumeOwner hands a volume over to another owner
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
            description: RestoreVolume restores volumes from a snapshot. ?snapshot= names the snapshot. All volumes in the snapshot are restored, or with ?only=true just the volume in the path. The jails that use these volumes are stopped during the restore. The response is a Restored.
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
            summary: RestoreVolume restores volumes from a snapshot
    /volumes/{name}/snapshots:
        delete:
            description: DeleteSnapshot destroys a snapshot, for all volumes that the snapshot includes. ?snapshot= names the snapshot. The response is the deleted Snapshot.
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
            summary: DeleteSnapshot destroys a snapshot, for all volumes that the snapshot includes
        get:
            description: GetSnapshots lists the snapshots that include a volume. The response is a []Snapshot, oldest first.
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
            summary: GetSnapshots lists the snapshots that include a volume
        post:
            description: TakeSnapshot takes a snapshot of a volume. The snapshot also captures, at the same instant, all other volumes of the jails that use this volume. ?maxPause= takes a duration, and limits how long those jails may be paused. The response is a Taken.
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
            summary: TakeSnapshot takes a snapshot of a volume
servers:
    - url: http://keel
