import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.Gson;
import java.io.*;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.rocketmq.client.apis.*;
import org.apache.rocketmq.client.apis.consumer.*;
import org.apache.rocketmq.client.apis.message.*;
import org.apache.rocketmq.client.apis.producer.*;
import org.apache.rocketmq.client.java.exception.PayloadTooLargeException;
import org.apache.rocketmq.client.java.misc.MetadataUtils;

/** Adapter for RocketMQ's Java client; see ../README.md. */
public class Adapter {
    static final Gson JSON = new Gson();
    static final ClientServiceProvider LIBRARY = ClientServiceProvider.loadService();
    static final ExecutorService THREADS = Executors.newCachedThreadPool();
    static final Map<String, AutoCloseable> CLIENTS = new ConcurrentHashMap<>();
    static final AtomicLong NUMBERS = new AtomicLong();

    static class Request {
        @com.google.gson.annotations.SerializedName("do")
        String action;
        String client, address, topic, subscription, key, value, tag, sql, handle, ack, as;
        String transaction;
        String tags = "*";
        long id, outstanding, deadline_ms, delay_ms, deliver_at_ms;
        Integer priority;
        boolean push;
        Map<String, String> properties = Map.of();

        ClientConfiguration configuration() {
            return ClientConfiguration.newBuilder().setEndpoints(address).enableSsl(false)
                .setRequestTimeout(Duration.ofSeconds(15)).build();
        }
    }

    record Printed(String ack, String key, String value, int attempt) {}

    record Held(MessageView message, CompletableFuture<ConsumeResult> outcome, AtomicLong endMs) {}

    static class Consumer implements AutoCloseable {
        final Map<String, Held> held = new ConcurrentHashMap<>();
        final Request opened;
        volatile boolean isOpen = true;
        volatile SimpleConsumer simple;
        volatile PushConsumer push;
        volatile Future<?> polling;

        Consumer(Request request) throws Exception {
            opened = request;
            CLIENTS.put(request.client, this);
            var topics = Map.of(request.topic, request.sql == null
                ? new FilterExpression(request.tags)
                : new FilterExpression(request.sql, FilterExpressionType.SQL92));
            var configuration = request.configuration();
            if (request.push) {
                push = LIBRARY.newPushConsumerBuilder().setClientConfiguration(configuration)
                    .setConsumerGroup(request.subscription).setSubscriptionExpressions(topics)
                    .setMessageListener(message -> hold(message).outcome.join()).build();
                return;
            }
            simple = LIBRARY.newSimpleConsumerBuilder().setClientConfiguration(configuration)
                .setConsumerGroup(request.subscription).setSubscriptionExpressions(topics)
                .setAwaitDuration(Duration.ofSeconds(1)).build();
            polling = THREADS.submit(this::poll);
        }

        Held hold(MessageView message) {
            var ack = String.valueOf(NUMBERS.incrementAndGet());
            var endMs = new AtomicLong(System.currentTimeMillis() + opened.deadline_ms);
            var one = new Held(message, new CompletableFuture<>(), endMs);
            held.put(ack, one);
            var printed = new Printed(ack, message.getMessageGroup().orElse(null),
                UTF_8.decode(message.getBody()).toString(), message.getDeliveryAttempt());
            emit(Map.of("client", opened.client, "message", printed));
            return one;
        }

        Void poll() throws InterruptedException {
            var lease = Duration.ofMillis(opened.deadline_ms);
            while (isOpen) {
                long now = System.currentTimeMillis();
                long leased = held.values().stream().filter(one -> one.endMs.get() > now).count();
                int room = (int) Math.min(32, opened.outstanding - leased);
                try {
                    if (room > 0) simple.receive(room, lease).forEach(this::hold);
                    else Thread.sleep(20);
                } catch (ClientException | RuntimeException error) {
                    Thread.sleep(100);
                }
            }
            return null;
        }

        void settle(Request request) throws Exception {
            boolean isAck = request.as.equals("ack"), extend = request.as.equals("extend");
            Held one = extend ? held.get(request.ack) : held.remove(request.ack);
            long ms = extend ? request.deadline_ms : request.delay_ms;
            one.endMs.set(System.currentTimeMillis() + ms);
            if (opened.push) {
                one.outcome.complete(isAck ? ConsumeResult.SUCCESS : ConsumeResult.FAILURE);
            } else if (isAck) {
                simple.ack(one.message);
            } else {
                simple.changeInvisibleDuration(one.message, Duration.ofMillis(ms));
            }
        }

        @Override
        public void close() throws Exception {
            isOpen = false;
            if (polling != null) polling.get();
            (opened.push ? push : simple).close();
        }
    }

    static TransactionResolution check(String client, MessageView message) {
        var value = UTF_8.decode(message.getBody()).toString();
        emit(Map.of("client", client, "message", Map.of("value", value)));
        return TransactionResolution.valueOf(message.getProperties().get("check"));
    }

    static Producer producer(Request request) throws Exception {
        synchronized (request.client.intern()) {
            if (!CLIENTS.containsKey(request.client)) {
                CLIENTS.put(request.client, LIBRARY.newProducerBuilder().setTopics(request.topic)
                    .setTransactionChecker(message -> check(request.client, message))
                    .setClientConfiguration(request.configuration()).build());
            }
        }
        return (Producer) CLIENTS.get(request.client);
    }

    static Object publish(Request request) throws Exception {
        var message = LIBRARY.newMessageBuilder().setTopic(request.topic);
        message.setBody(request.value.getBytes(UTF_8));
        if (request.key != null) message.setMessageGroup(request.key);
        if (request.tag != null) message.setTag(request.tag);
        if (request.priority != null) message.setPriority(request.priority);
        if (request.deliver_at_ms > 0) message.setDeliveryTimestamp(request.deliver_at_ms);
        request.properties.forEach(message::addProperty);
        if (request.transaction != null) {
            var transaction = producer(request).beginTransaction();
            producer(request).send(message.build(), transaction);
            if (request.transaction.equals("commit")) transaction.commit();
            if (request.transaction.equals("rollback")) transaction.rollback();
            return Map.of();
        }
        return Map.of("handle", producer(request).send(message.build()).getRecallHandle());
    }

    static Object perform(Request request) throws Exception {
        switch (request.action) {
            case "hello" -> {
                var library = "rocketmq-client-java " + MetadataUtils.getVersion();
                return Map.of("library", library, "can", List.of("deadline", "delay", "extend"));
            }
            case "publish" -> {
                return publish(request);
            }
            case "recall" -> producer(request).recallMessage(request.topic, request.handle);
            case "receive" -> new Consumer(request);
            case "settle" -> ((Consumer) CLIENTS.get(request.client)).settle(request);
            case "close" -> CLIENTS.remove(request.client).close();
            default -> throw new IllegalArgumentException(request.action);
        }
        return Map.of();
    }

    static void answer(Request request) {
        try {
            emit(Map.of("id", request.id, "ok", perform(request)));
        } catch (Throwable error) {
            // The library repeats requests, so only a message that is too large is certain.
            var kind = error instanceof PayloadTooLargeException ? "refused" : "unknown";
            var reason = error + "; cause: " + error.getCause();
            emit(Map.of("id", request.id, "error", Map.of("kind", kind, "reason", reason)));
        }
    }

    static synchronized void emit(Object line) {
        System.out.writeBytes((JSON.toJson(line) + "\n").getBytes(UTF_8));
        System.out.flush();
    }

    public static void main(String[] arguments) {
        new BufferedReader(new InputStreamReader(System.in, UTF_8)).lines()
            .forEach(line -> THREADS.execute(() -> answer(JSON.fromJson(line, Request.class))));
        Runtime.getRuntime().halt(0);
    }
}
